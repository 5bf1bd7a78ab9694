package dev.holdfast.spring;

import java.lang.reflect.Executable;
import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodParameter;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** A field or a parameter with {@code @Value}. It gets no new value, but the next start needs one that fits. */
record ValueCheck(String bean, String expression, Class<?> type, Field field, MethodParameter parameter) {
    /** Returns those that refer to a property which has changed. An expression with SpEL is left out, because it can do anything. */
    static List<ValueCheck> touchedBy(ChangedNames changed, ConfigurableListableBeanFactory beans) {
        List<ValueCheck> found = new ArrayList<>();
        for (String name : beans.getBeanDefinitionNames()) {
            Class<?> type = beans.getType(name, false);
            if (type != null && AnnotationUtils.isCandidateClass(type, Value.class)) {
                collect(name, ClassUtils.getUserClass(type), found);
            }
        }
        found.removeIf(value -> value.expression().contains("#{") || !changed.areUsedBy(value.expression()));
        return found;
    }

    private static void collect(String bean, Class<?> type, List<ValueCheck> found) {
        try {
            ReflectionUtils.doWithFields(type, field -> {
                Value value = field.getAnnotation(Value.class);
                if (value != null) {
                    found.add(new ValueCheck(bean, value.value(), field.getType(), field, null));
                }
            });
            ReflectionUtils.doWithMethods(
                    type, method -> collect(bean, method, found), ReflectionUtils.USER_DECLARED_METHODS);
            Arrays.stream(type.getDeclaredConstructors()).forEach(constructor -> collect(bean, constructor, found));
        } catch (IllegalStateException | LinkageError ignored) {
            // The class refers to an optional library that is absent, so Spring injects nothing there either.
        }
    }

    private static void collect(String bean, Executable executable, List<ValueCheck> found) {
        for (int index = 0; index < executable.getParameterCount(); index++) {
            MethodParameter parameter = MethodParameter.forExecutable(executable, index);
            Value value = parameter.hasParameterAnnotation(Value.class)
                    ? parameter.getParameterAnnotation(Value.class)
                    : executable.getAnnotation(Value.class);
            if (value != null) {
                found.add(new ValueCheck(bean, value.value(), parameter.getParameterType(), null, parameter));
            }
        }
    }

    /** Throws if the value cannot be resolved or converted. */
    void check(Environment environment, ConfigurableListableBeanFactory beans) {
        try {
            String text = environment.resolveRequiredPlaceholders(expression);
            if (field == null) {
                beans.getTypeConverter().convertIfNecessary(text, type, parameter);
            } else {
                beans.getTypeConverter().convertIfNecessary(text, type, field);
            }
        } catch (RuntimeException e) {
            throw new IllegalArgumentException("the bean '" + bean + "' cannot get " + expression, e);
        }
    }
}
