package dev.holdfast.spring;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.springframework.beans.BeanUtils;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.util.ReflectionUtils;

/**
 * Gives a running bean the data in which two new instances differ, one built with the old config and one with the new. Unlike
 * binding the bean again, this also removes a value. It uses fields, because a setter need not be the inverse of its getter.
 */
final class FieldCopy {
    private FieldCopy() {}

    static void copy(
            Object before, Object after, Object running, ConfigurationPropertyName name, ChangedNames changed) {
        ReflectionUtils.doWithFields(
                after.getClass(),
                field -> copyField(
                        field, before, after, running, name.append(ChangedNames.parse(field.getName())), changed),
                field -> !Modifier.isStatic(field.getModifiers())
                        && field.getDeclaringClass().isInstance(running)
                        && field.trySetAccessible());
    }

    @SuppressWarnings("unchecked")
    private static void copyField(
            Field field,
            Object before,
            Object after,
            Object running,
            ConfigurationPropertyName name,
            ChangedNames changed)
            throws IllegalAccessException {
        Object old = field.get(before);
        Object next = field.get(after);
        Object target = field.get(running);
        if (Objects.deepEquals(old, next)) {
            return;
        }
        boolean isNested = !isData(next) && old != null && target != null && old.getClass() == next.getClass();
        if (isNested && isMutable(next.getClass())) {
            // Other beans may have kept a reference to it. One whose name has not changed may be no config at all.
            if (changed.touch(name)) {
                copy(old, next, target, name, changed);
            }
        } else if (!Modifier.isFinal(field.getModifiers())) {
            if (isData(next) || changed.touch(name)) {
                field.set(running, next);
            }
        } else if (target instanceof Map<?, ?> map && next instanceof Map<?, ?> entries) {
            ((Map<Object, Object>) map).putAll(entries);
            map.keySet().retainAll(entries.keySet());
        } else if (target instanceof Collection<?> collection && next instanceof Collection<?> items) {
            collection.clear();
            ((Collection<Object>) collection).addAll(items);
        }
    }

    private static boolean isData(Object value) {
        return value == null
                || value instanceof Map
                || value instanceof Collection
                || value instanceof Optional
                || value instanceof Record
                || value instanceof Duration
                || BeanUtils.isSimpleProperty(value.getClass());
    }

    /** Spring Boot binds an object with a constructor without parameters in place, and replaces any other. */
    private static boolean isMutable(Class<?> type) {
        return !type.getModule().isNamed()
                && Arrays.stream(type.getDeclaredConstructors()).anyMatch(it -> it.getParameterCount() == 0);
    }
}
