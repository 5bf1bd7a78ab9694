package dev.holdfast.spring;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.ConstructorBound;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.BindMethod;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.context.Lifecycle;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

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

    /**
     * A bean that must be closed or destroyed owns something, such as a pool of connections. It is neither initialized a second time
     * nor changed while it runs.
     */
    private boolean ownsSomething() {
        return Stream.of(AutoCloseable.class, DisposableBean.class, Lifecycle.class)
                        .anyMatch(owner -> owner.isAssignableFrom(type))
                || Arrays.stream(ReflectionUtils.getAllDeclaredMethods(type))
                        .anyMatch(method -> AnnotatedElementUtils.isAnnotated(method, "jakarta.annotation.PreDestroy"));
    }

    boolean canBeUpdated() {
        return !isImmutable() && !ownsSomething();
    }

    /** Spring reads most of its own properties only at the start. */
    boolean isOfSpring() {
        return type.getName().startsWith("org.springframework.")
                && !prefix.toString().startsWith("logging");
    }

    /** Creates, binds, validates and initializes a new instance, as the next start would. */
    Object rebuild(GenericApplicationContext scratch) {
        if (isImmutable()) {
            return ConstructorBound.from(scratch, name, type);
        }
        if (ownsSomething()) {
            // An instance that is only bound has opened nothing.
            return Binder.get(scratch.getEnvironment()).bindOrCreate(prefix, Bindable.of(type), BindHandler.DEFAULT);
        }
        AbstractBeanDefinition definition =
                ((AbstractBeanDefinition) beans.getMergedBeanDefinition(name)).cloneBeanDefinition();
        definition.setScope(BeanDefinition.SCOPE_SINGLETON);
        scratch.registerBeanDefinition(name, definition);
        return scratch.getBean(name);
    }

    void update(Object before, Object after) {
        new FieldCopy().copy(before, after, running());
    }

    private Object running() {
        Object bean = beans.getSingleton(name);
        return Objects.requireNonNullElse(AopProxyUtils.getSingletonTarget(bean), bean);
    }
}
