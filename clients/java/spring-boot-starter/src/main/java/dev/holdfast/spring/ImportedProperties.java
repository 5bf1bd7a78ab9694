package dev.holdfast.spring;

import dev.holdfast.Config;
import dev.holdfast.Item;
import java.io.IOException;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.origin.Origin;
import org.springframework.boot.origin.OriginLookup;
import org.springframework.core.env.MapPropertySource;

/** A config as Spring's properties. Each knows its key, for Spring's error messages. */
final class ImportedProperties extends MapPropertySource implements OriginLookup<String> {
    private static final ConfigurationPropertyName OWN_SETTINGS = ConfigurationPropertyName.of("holdfast");

    private final Config config;
    private final Map<String, Item> items;

    private record KeyOrigin(Item item) implements Origin {
        @Override
        public String toString() {
            return "the Holdfast key " + item;
        }
    }

    private ImportedProperties(String name, Config config, Map<String, Object> values, Map<String, Item> items) {
        super(name, values);
        this.config = config;
        this.items = items;
    }

    /**
     * Holdfast merges layers by their keys. Spring also takes {@code a.b} and {@code a/b}, or {@code max-size} and
     * {@code maxSize}, for the same property, and replaces a list whole. So a later layer wins by those rules too.
     * Within a layer, the spelling that was written last wins.
     */
    static ImportedProperties of(String name, Config config) throws IOException {
        Map<String, Object> values = new LinkedHashMap<>();
        Map<String, Item> items = new HashMap<>();
        List<Map.Entry<String, Item>> oldestFirst = config.items().entrySet().stream()
                .sorted(Comparator.comparingLong(entry -> entry.getValue().revision()))
                .toList();
        for (String prefix : config.prefixes()) {
            Map<String, Object> layer = new LinkedHashMap<>();
            Map<ConfigurationPropertyName, String> spellings = new HashMap<>();
            for (Map.Entry<String, Item> entry : oldestFirst) {
                Item item = entry.getValue();
                if (item.key().equals(prefix + entry.getKey())) {
                    Map<String, Object> properties = propertiesOf(entry.getKey(), item);
                    for (String property : properties.keySet()) {
                        String other = spellings.put(ChangedNames.parse(property), property);
                        if (other != null && items.get(other).revision() < item.revision()) {
                            layer.remove(other);
                        } else if (layer.containsKey(property)
                                && !Objects.deepEquals(layer.get(property), properties.get(property))) {
                            // One import wrote both, and the order of its file is not stored.
                            throw new IllegalArgumentException(
                                    "the keys " + items.get(property).key() + " and " + item.key()
                                            + " give the property " + property + " two values; delete one");
                        }
                        items.put(property, item);
                    }
                    layer.putAll(properties);
                }
            }
            Set<ConfigurationPropertyName> replaced =
                    layer.keySet().stream().map(ImportedProperties::replacedBy).collect(Collectors.toSet());
            values.keySet().removeIf(earlier -> isIn(replaced, ChangedNames.parse(earlier)));
            values.putAll(layer);
        }
        // They would give the beans another cluster or namespace than the import.
        values.keySet().removeIf(property -> OWN_SETTINGS.isAncestorOf(ChangedNames.parse(property)));
        return new ImportedProperties(name, config, Collections.unmodifiableMap(values), items);
    }

    private static Map<String, Object> propertiesOf(String name, Item item) throws IOException {
        // This is a list in a properties file.
        if (name.endsWith("[]")) {
            Map<String, Object> list = new LinkedHashMap<>();
            for (String value : item.text().split(",")) {
                list.put(name.replace('/', '.').replaceFirst("]$", list.size() + "]"), value.stripLeading());
            }
            return list;
        }
        try {
            return YamlLeaf.properties(name, item);
        } catch (RuntimeException e) {
            throw new IllegalArgumentException(
                    "Spring Boot cannot read the key " + item.key() + ": " + e.getMessage(), e);
        }
    }

    /** Returns the outermost list that a property begins, or else its own name. Other numbers may be the keys of a map. */
    private static ConfigurationPropertyName replacedBy(String property) {
        int list = property.indexOf("[0]");
        return ChangedNames.parse(list < 0 ? property : property.substring(0, list));
    }

    /** Returns whether a property, or a list that it is in, is among some names. */
    private static boolean isIn(Set<ConfigurationPropertyName> names, ConfigurationPropertyName name) {
        return names.contains(name)
                || IntStream.range(0, name.getNumberOfElements())
                        .anyMatch(at -> name.isNumericIndex(at) && names.contains(name.chop(at)));
    }

    Config config() {
        return config;
    }

    @Override
    public Origin getOrigin(String property) {
        return containsProperty(property) ? new KeyOrigin(items.get(property)) : null;
    }
}
