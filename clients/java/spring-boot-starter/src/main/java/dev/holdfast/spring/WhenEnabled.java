package dev.holdfast.spring;

import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Reads {@code holdfast.enabled} as the import does. {@code ConditionalOnProperty} would take "off" for true. */
final class WhenEnabled implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
        return context.getEnvironment().getProperty("holdfast.enabled", Boolean.class, true);
    }
}
