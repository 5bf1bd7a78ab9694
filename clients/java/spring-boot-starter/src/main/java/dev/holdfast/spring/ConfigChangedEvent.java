package dev.holdfast.spring;

import java.util.Collections;
import java.util.Set;
import java.util.TreeSet;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationEvent;

/**
 * A new config is in the {@code Environment} and in the {@code @ConfigurationProperties} beans. If a listener throws, the config
 * is rejected, and another event follows for the return to the previous one.
 */
public final class ConfigChangedEvent extends ApplicationEvent {
    private static final long serialVersionUID = 1L;

    private final TreeSet<String> names;

    ConfigChangedEvent(ApplicationContext context, Set<String> names) {
        super(context);
        this.names = new TreeSet<>(names);
    }

    /** Returns the properties that were added, changed or removed, and those whose placeholders refer to them. */
    public Set<String> getNames() {
        return Collections.unmodifiableSet(names);
    }
}
