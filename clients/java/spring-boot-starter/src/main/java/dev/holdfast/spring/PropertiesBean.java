package dev.holdfast.spring;

import java.beans.PropertyDescriptor;
import java.lang.reflect.Method;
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
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindingPostProcessor;
import org.springframework.boot.context.properties.ConstructorBound;
import org.springframework.boot.context.properties.bind.BindMethod;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.context.ApplicationContext;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;

/** A bean with {@code @ConfigurationProperties}, and a new instance of it that a config would give. */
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

    boolean isSingleton() {
        return beans.getMergedBeanDefinition(name).isSingleton();
    }

    boolean isImmutable() {
        return beans.getBeanDefinition(name).getAttribute(BindMethod.class.getName()) == BindMethod.VALUE_OBJECT;
    }

    /** A bean that a method has annotated, such as a connection pool, is more than its properties. */
    boolean canBeRebuilt() {
        Method factory = beans.getMergedBeanDefinition(name) instanceof RootBeanDefinition root
                ? root.getResolvedFactoryMethod()
                : null;
        boolean isAnnotatedByFactory =
                factory != null && AnnotatedElementUtils.hasAnnotation(factory, ConfigurationProperties.class);
        return !isAnnotatedByFactory
                && (isImmutable()
                        || Arrays.stream(type.getDeclaredConstructors()).anyMatch(it -> it.getParameterCount() == 0));
    }

    /** Binds and validates a new instance, as Spring Boot does at the start. */
    Object rebuild(ApplicationContext scratch) {
        if (isImmutable()) {
            return ConstructorBound.from(scratch, name, type);
        }
        BeanPostProcessor binder =
                scratch.getBean(ConfigurationPropertiesBindingPostProcessor.BEAN_NAME, BeanPostProcessor.class);
        return binder.postProcessBeforeInitialization(BeanUtils.instantiateClass(type), name);
    }

    /** Gives the running bean the changed values of a new instance. Unlike binding it again, this also removes a value. */
    void update(Object rebuilt, ChangedNames changed) {
        Object bean = beans.getSingleton(name);
        if (bean != null) {
            Object target = Objects.requireNonNullElse(AopProxyUtils.getSingletonTarget(bean), bean);
            copy(new BeanWrapperImpl(rebuilt), new BeanWrapperImpl(target), prefix, changed);
        }
    }

    private static void copy(BeanWrapper from, BeanWrapper to, ConfigurationPropertyName parent, ChangedNames changed) {
        for (PropertyDescriptor descriptor : from.getPropertyDescriptors()) {
            String property = descriptor.getName();
            ConfigurationPropertyName path = parent.append(ChangedNames.parse(property));
            if (descriptor.getReadMethod() == null || !changed.touch(path)) {
                continue;
            }
            Object value = from.getPropertyValue(property);
            if (descriptor.getWriteMethod() != null) {
                to.setPropertyValue(property, value);
            } else if (value != null && to.getPropertyValue(property) != null) {
                copyInto(to.getPropertyValue(property), value, path, changed);
            }
        }
    }

    /** Updates a value that has no setter in place, as Spring Boot binds it. */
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
