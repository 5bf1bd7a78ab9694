package dev.holdfast.junit;

import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.platform.commons.support.AnnotationSupport;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;

/** Keeps Spring from reusing the context of another test class, whose beans are in that class's namespace. */
final class ContextPerClass implements ContextCustomizerFactory {
    /** Spring caches a context by the equality of its customizers. */
    private record Owner(Class<?> testClass) implements ContextCustomizer {
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
            // The system properties have the settings.
        }
    }

    @Override
    public ContextCustomizer createContextCustomizer(
            Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
        Owner owner = null;
        for (Class<?> type = testClass; type != null; type = type.getEnclosingClass()) {
            if (hasExtension(type)) {
                owner = new Owner(type);
            }
        }
        return owner;
    }

    private static boolean hasExtension(Class<?> type) {
        boolean isDeclared = AnnotationSupport.findRepeatableAnnotations(type, ExtendWith.class).stream()
                .anyMatch(annotation -> Arrays.asList(annotation.value()).contains(HoldfastExtension.class));
        return isDeclared
                || !AnnotationSupport.findAnnotatedFields(
                                type, RegisterExtension.class, field -> field.getType() == HoldfastExtension.class)
                        .isEmpty();
    }
}
