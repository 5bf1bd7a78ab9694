package dev.holdfast.spring;

import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggerGroup;
import org.springframework.boot.logging.LoggerGroups;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.context.ApplicationContext;
import org.springframework.core.env.Environment;

/** The levels below {@code logging.level}, which Spring Boot itself reads only at the start. */
record LogLevels(Map<String, LogLevel> levels) {
    static LogLevels of(Environment environment) {
        return new LogLevels(Binder.get(environment)
                .bind("logging.level", Bindable.mapOf(String.class, LogLevel.class))
                .orElse(Map.of()));
    }

    /** Sets the levels that differ from earlier ones. A logger that no longer has one inherits its level again. */
    void replace(LogLevels earlier, ApplicationContext context) {
        Set<String> names = new HashSet<>(levels.keySet());
        names.addAll(earlier.levels.keySet());
        names.removeIf(name -> levels.get(name) == earlier.levels.get(name));
        context.getBeanProvider(LoggingSystem.class).ifAvailable(system -> {
            LoggerGroups groups = context.getBeanProvider(LoggerGroups.class).getIfAvailable(LoggerGroups::new);
            for (String name : names) {
                LoggerGroup group = groups.get(name);
                if (group != null && group.hasMembers()) {
                    group.configureLogLevel(levels.get(name), system::setLogLevel);
                } else if (LoggingSystem.ROOT_LOGGER_NAME.equalsIgnoreCase(name)) {
                    system.setLogLevel(null, levels.getOrDefault(name, LogLevel.INFO));
                } else {
                    system.setLogLevel(name, levels.get(name));
                }
            }
        });
    }
}
