package dev.holdfast.spring;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.Collection;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.env.Environment;
import org.springframework.util.ReflectionUtils;

/**
 * Gives a running bean the fields in which two new instances differ, one built with the old config and one with the new.
 *
 * <p>Binding the bean again would not remove a value, and would empty its lists under their readers. Its getters and setters
 * would not do either, because a setter need not be the inverse of its getter.
 */
final class FieldCopy {
    private static final Pattern OF_CONTAINER = Pattern.compile("org\\.springframework\\.(aop|beans|cglib|context)\\.");

    /** The new object from which each running one has got its values. */
    private final Map<Object, Object> sources = new IdentityHashMap<>();

    void copy(Object before, Object after, Object running) {
        if (running instanceof Map || running instanceof Collection) {
            refill(running, after);
        } else if (sources.putIfAbsent(running, after) == null) {
            ReflectionUtils.doWithFields(
                    after.getClass(),
                    field -> copyField(field, field.get(before), field.get(after), running),
                    field -> !Modifier.isStatic(field.getModifiers())
                            && field.getDeclaringClass().isInstance(running)
                            && field.trySetAccessible());
        }
    }

    private void copyField(Field field, Object old, Object next, Object running) throws IllegalAccessException {
        Object target = field.get(running);
        if (Objects.deepEquals(content(old), content(next)) || isInfrastructure(next)) {
            return;
        }
        // Two fields that have shared an object may now have one each.
        boolean isSplit = sources.getOrDefault(target, next) != next;
        if (old != null
                && next != null
                && target != null
                && old.getClass() == next.getClass()
                && isBoundInPlace(next)
                && !isSplit) {
            copy(old, next, target);
        } else if (!Modifier.isFinal(field.getModifiers())) {
            field.set(running, next);
        } else {
            refill(target, next);
        }
    }

    /** Such an object is no config. It belongs to the new instance or to its context, and ends with that. */
    private static boolean isInfrastructure(Object value) {
        return value instanceof AutoCloseable
                || value instanceof Executor
                || value instanceof Thread
                || AopUtils.isAopProxy(value)
                || value != null
                        && OF_CONTAINER.matcher(value.getClass().getName()).lookingAt()
                || value instanceof Environment;
    }

    /** These classes compare by identity. */
    private static Object content(Object value) {
        if (value instanceof AtomicReference<?> reference) {
            return reference.get();
        }
        return value instanceof AtomicInteger || value instanceof AtomicLong || value instanceof AtomicBoolean
                ? value.toString()
                : value;
    }

    /** Spring Boot fills such an object instead of replacing it, so other beans may have kept a reference to it. */
    private static boolean isBoundInPlace(Object value) {
        Class<?> type = value.getClass();
        return !(type.getModule().isNamed()
                        || value instanceof Map
                        || value instanceof Collection
                        || value instanceof Enum)
                && Arrays.stream(type.getDeclaredConstructors())
                        .anyMatch(constructor -> constructor.getParameterCount() == 0);
    }

    /** It adds before it removes, so that an entry of both configs is never missing. */
    @SuppressWarnings("unchecked")
    private static void refill(Object target, Object next) {
        if (target instanceof Map<?, ?> map && next instanceof Map<?, ?> entries) {
            ((Map<Object, Object>) map).putAll(entries);
            map.keySet().retainAll(entries.keySet());
        } else if (target instanceof List<?> list && next instanceof List<?> items) {
            int oldSize = list.size();
            ((List<Object>) list).addAll(items);
            list.subList(0, oldSize).clear();
        } else if (target instanceof Collection<?> collection && next instanceof Collection<?> items) {
            ((Collection<Object>) collection).addAll(items);
            collection.retainAll(items);
        } else if (target instanceof AtomicReference<?> reference && next instanceof AtomicReference<?> value) {
            ((AtomicReference<Object>) reference).set(value.get());
        } else {
            setAtomic(target, next);
        }
    }

    private static void setAtomic(Object target, Object next) {
        if (target instanceof AtomicInteger number && next instanceof AtomicInteger value) {
            number.set(value.get());
        } else if (target instanceof AtomicLong number && next instanceof AtomicLong value) {
            number.set(value.get());
        } else if (target instanceof AtomicBoolean flag && next instanceof AtomicBoolean value) {
            flag.set(value.get());
        }
    }
}
