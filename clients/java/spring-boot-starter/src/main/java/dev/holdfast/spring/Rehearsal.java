package dev.holdfast.spring;

import org.springframework.boot.context.properties.BoundConfigurationProperties;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindingPostProcessor;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigUtils;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.env.AbstractEnvironment;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MutablePropertySources;

/**
 * A context of its own in which beans are built with another config. It shares the application's other beans, converters and
 * validators, and publishes no event to the application.
 */
final class Rehearsal implements AutoCloseable {
    private final GenericApplicationContext scratch = new GenericApplicationContext();

    Rehearsal(ConfigurableApplicationContext context, ImportedProperties source) {
        scratch.setEnvironment(environmentWith(context.getEnvironment(), source));
        scratch.setClassLoader(context.getClassLoader());
        scratch.getDefaultListableBeanFactory().setParentBeanFactory(context.getBeanFactory());
        scratch.getBeanFactory().setConversionService(context.getBeanFactory().getConversionService());
        AnnotationConfigUtils.registerAnnotationConfigProcessors(scratch);
        ConfigurationPropertiesBindingPostProcessor.register(scratch);
        // Otherwise the application's record of bound properties would get those of a config that may be rejected.
        scratch.registerBean(BoundConfigurationProperties.class.getName(), BoundConfigurationProperties.class);
        scratch.refresh();
    }

    /** Returns a copy of an environment in which one source is replaced. */
    static ConfigurableEnvironment environmentWith(ConfigurableEnvironment original, ImportedProperties source) {
        MutablePropertySources sources = new MutablePropertySources();
        original.getPropertySources().stream()
                .filter(other -> !ConfigurationPropertySources.isAttachedConfigurationPropertySource(other))
                .forEach(sources::addLast);
        sources.replace(source.getName(), source);
        ConfigurableEnvironment environment = new AbstractEnvironment(sources) {};
        environment.setConversionService(original.getConversionService());
        environment.setActiveProfiles(original.getActiveProfiles());
        ConfigurationPropertySources.attach(environment);
        return environment;
    }

    Environment environment() {
        return scratch.getEnvironment();
    }

    Object build(PropertiesBean bean) {
        return bean.rebuild(scratch);
    }

    @Override
    public void close() {
        scratch.close();
    }
}
