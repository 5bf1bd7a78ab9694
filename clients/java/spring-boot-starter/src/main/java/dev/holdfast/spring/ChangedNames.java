package dev.holdfast.spring;

import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.PropertySource;

/** The properties that differ between two configs, directly or through placeholders. */
final class ChangedNames {
    private static final Pattern PLACEHOLDER = Pattern.compile("\\$\\{([^:${}]+)");

    private final Map<String, ConfigurationPropertyName> names = new TreeMap<>();

    ChangedNames(ImportedProperties old, ImportedProperties next, ConfigurableEnvironment environment) {
        Stream.concat(old.getSource().keySet().stream(), next.getSource().keySet().stream())
                .filter(name -> !Objects.deepEquals(old.getProperty(name), next.getProperty(name)))
                .forEach(this::add);
        Map<String, Set<ConfigurationPropertyName>> references = references(environment);
        for (int known = 0; known < names.size(); ) {
            known = names.size();
            Set<ConfigurationPropertyName> changed = Set.copyOf(names.values());
            references.forEach((name, referenced) -> {
                if (!Collections.disjoint(changed, referenced)) {
                    add(name);
                }
            });
        }
    }

    private static Map<String, Set<ConfigurationPropertyName>> references(ConfigurableEnvironment environment) {
        Map<String, Set<ConfigurationPropertyName>> references = new HashMap<>();
        for (PropertySource<?> source : environment.getPropertySources()) {
            if (source instanceof EnumerablePropertySource<?> listed) {
                for (String name : listed.getPropertyNames()) {
                    if (listed.getProperty(name) instanceof String value) {
                        PLACEHOLDER
                                .matcher(value)
                                .results()
                                .forEach(match -> references
                                        .computeIfAbsent(name, key -> new HashSet<>())
                                        .add(parse(match.group(1))));
                    }
                }
            }
        }
        return references;
    }

    static ConfigurationPropertyName parse(String name) {
        return ConfigurationPropertyName.adapt(name, '.');
    }

    private void add(String name) {
        names.put(name, parse(name));
    }

    Set<String> all() {
        return names.keySet();
    }

    /** Returns whether a text has a placeholder for one of them. */
    boolean areUsedBy(String text) {
        return PLACEHOLDER.matcher(text).results().anyMatch(match -> names.containsValue(parse(match.group(1))));
    }

    /** Returns whether a property at or below this name has changed. */
    boolean touch(ConfigurationPropertyName parent) {
        return names.values().stream().anyMatch(name -> parent.equals(name) || parent.isAncestorOf(name));
    }
}
