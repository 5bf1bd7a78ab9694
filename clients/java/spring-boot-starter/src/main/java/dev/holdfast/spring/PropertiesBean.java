package dev.holdfast.spring;

import java.beans.PropertyDescriptor;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.ConstructorBound;
import org.springframework.boot.context.properties.bind.BindMethod;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.util.ClassUtils;

/** A bean with {@code @ConfigurationProperties}, and the new instance of it that a config would give. */
final class PropertiesBean {
    private final ConfigurableListableBeanFactory beans;
    private final String name;
    private final Class<?> type;
    private final ConfigurationPropertyName prefix;

    private PropertiesBean(ConfigurableListableBeanFactory beans, String name, Class<?> type, String prefix) {
        this.beans = beans;
        this.name = name;
        this.type = type;
        this.prefix = ChangedNames.parse(prefix);
    }

    /** Returns those with a property that has changed. */
    static List<PropertiesBean> touchedBy(ChangedNames changed, ConfigurableListableBeanFactory beans) {
        List<PropertiesBean> touched = new ArrayList<>();
        for (String name : beans.getBeanNamesForAnnotation(ConfigurationProperties.class)) {
            Class<?> type = beans.getType(name);
            boolean isScopedProxy = beans.containsBeanDefinition(ScopedProxyUtils.getTargetBeanName(name));
            if (type != null && !isScopedProxy && beans.containsBeanDefinition(name)) {
                String prefix = beans.findAnnotationOnBean(name, ConfigurationProperties.class)
                        .prefix();
                touched.add(new PropertiesBean(beans, name, ClassUtils.getUserClass(type), prefix));
            }
        }
        touched.removeIf(bean -> !changed.touch(bean.prefix));
        return touched;
    }

    String name() {
        return name;
    }

    /** Returns whether it exists, and is not created again by a scope. */
    boolean isRunning() {
        return beans.containsSingleton(name);
    }

    boolean isImmutable() {
        return beans.getBeanDefinition(name).getAttribute(BindMethod.class.getName()) == BindMethod.VALUE_OBJECT;
    }

    /** A second instance of a bean that owns something, such as a pool of connections, could disturb the first. */
    boolean canBeRebuilt() {
        return !AutoCloseable.class.isAssignableFrom(type);
    }

    /** Creates, binds, validates and initializes a new instance, as the next start would. */
    Object rebuild(GenericApplicationContext scratch) {
        if (isImmutable()) {
            return ConstructorBound.from(scratch, name, type);
        }
        AbstractBeanDefinition definition =
                ((AbstractBeanDefinition) beans.getMergedBeanDefinition(name)).cloneBeanDefinition();
        definition.setScope(BeanDefinition.SCOPE_SINGLETON);
        scratch.registerBeanDefinition(name, definition);
        return scratch.getBean(name);
    }

    /**
     * Gives the running bean the values of a new instance whose keys have changed, or which its initialization derives from those.
     * Unlike binding it again, this also removes a value.
     */
    void update(Object before, Object after, ChangedNames changed) {
        BeanWrapper running = new BeanWrapperImpl(running());
        BeanWrapper from = new BeanWrapperImpl(after);
        copy(from, running, prefix, changed);
        BeanWrapper earlier = new BeanWrapperImpl(before);
        for (PropertyDescriptor descriptor : from.getPropertyDescriptors()) {
            String property = descriptor.getName();
            boolean isValue = descriptor.getReadMethod() != null
                    && descriptor.getWriteMethod() != null
                    && BeanUtils.isSimpleValueType(descriptor.getPropertyType());
            if (isValue && !Objects.equals(earlier.getPropertyValue(property), from.getPropertyValue(property))) {
                running.setPropertyValue(property, from.getPropertyValue(property));
            }
        }
    }

    /** Binds the running bean and runs its life cycle methods again, as Spring Cloud does. That reaches what has no getter. */
    void initializeAgain() {
        Object running = running();
        beans.destroyBean(running);
        beans.initializeBean(running, name);
    }

    private Object running() {
        Object bean = beans.getSingleton(name);
        return Objects.requireNonNullElse(AopProxyUtils.getSingletonTarget(bean), bean);
    }

    private static void copy(BeanWrapper from, BeanWrapper to, ConfigurationPropertyName parent, ChangedNames changed) {
        for (PropertyDescriptor descriptor : from.getPropertyDescriptors()) {
            String property = descriptor.getName();
            ConfigurationPropertyName path = parent.append(ChangedNames.parse(property));
            if (descriptor.getReadMethod() == null || !changed.touch(path)) {
                continue;
            }
            Object value = from.getPropertyValue(property);
            Object target = to.getPropertyValue(property);
            boolean hasBoth = value != null && target != null;
            if (descriptor.getWriteMethod() != null && !(hasBoth && isMutableBean(value))) {
                to.setPropertyValue(property, value);
            } else if (hasBoth) {
                copyInto(target, value, path, changed);
            }
        }
    }

    /** Spring Boot binds such a value in place, so other beans may have kept a reference to it. */
    private static boolean isMutableBean(Object value) {
        return !(value instanceof Map || value instanceof Collection || BeanUtils.isSimpleValueType(value.getClass()))
                && Arrays.stream(BeanUtils.getPropertyDescriptors(value.getClass()))
                        .anyMatch(property -> property.getWriteMethod() != null);
    }

    @SuppressWarnings("unchecked")
    private static void copyInto(Object target, Object value, ConfigurationPropertyName path, ChangedNames changed) {
        if (target instanceof Map<?, ?> map) {
            ((Map<Object, Object>) map).putAll((Map<?, ?>) value);
            map.keySet().retainAll(((Map<?, ?>) value).keySet());
        } else if (target instanceof Collection<?> collection) {
            collection.clear();
            ((Collection<Object>) collection).addAll((Collection<?>) value);
        } else {
            copy(new BeanWrapperImpl(value), new BeanWrapperImpl(target), path, changed);
        }
    }
}
