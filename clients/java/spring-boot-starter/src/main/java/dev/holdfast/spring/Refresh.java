package dev.holdfast.spring;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.BoundConfigurationProperties;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindingPostProcessor;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.validation.BindValidationException;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.AbstractEnvironment;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.util.ClassUtils;
import org.springframework.validation.FieldError;

/** Moves a running application from one config to the next. If that throws, the application has the previous one. */
final class Refresh {
    private static final Log LOG = LogFactory.getLog(Refresh.class);
    private static final boolean HAS_CLOUD = ClassUtils.isPresent(
            "org.springframework.cloud.context.environment.EnvironmentChangeEvent", Refresh.class.getClassLoader());

    private final ConfigurableApplicationContext context;
    private final ImportedProperties old;
    private final ImportedProperties next;
    private final ChangedNames changed;
    private final List<PropertiesBean> touched;

    /** All that a config gives the application. It is built without a change to that. */
    private record Prepared(ImportedProperties source, Map<PropertiesBean, Object> instances, LogLevels levels) {}

    Refresh(ConfigurableApplicationContext context, ImportedProperties old, ImportedProperties next) {
        this.context = context;
        this.old = old;
        this.next = next;
        changed = new ChangedNames(old, next, environmentWith(next));
        touched = PropertiesBean.touchedBy(changed, context.getBeanFactory());
    }

    void run() {
        if (changed.all().isEmpty()) {
            context.getEnvironment().getPropertySources().replace(old.getName(), next);
            return;
        }
        LogLevels oldLevels = LogLevels.of(context.getEnvironment());
        Prepared prepared;
        try {
            prepared = prepare(next);
        } catch (RuntimeException e) {
            throw explained(e);
        }
        try {
            activate(prepared, oldLevels);
        } catch (RuntimeException e) {
            try {
                activate(prepare(old), prepared.levels());
            } catch (RuntimeException again) {
                LOG.error("Cannot return to " + old.config(), again);
            }
            throw explained(e);
        }
        LOG.info("Applied " + next.config() + ", with " + changed.all().size() + " changed properties");
        warnOfStaleBeans();
    }

    /** Spring's outermost message names only the bean, and its innermost only the mistake. */
    private static RuntimeException explained(RuntimeException error) {
        Throwable root = NestedExceptionUtils.getMostSpecificCause(error);
        if (root instanceof BindValidationException invalid) {
            String errors = invalid.getValidationErrors().getAllErrors().stream()
                    .map(it -> it.getObjectName() + (it instanceof FieldError field ? "." + field.getField() : "") + " "
                            + it.getDefaultMessage())
                    .collect(Collectors.joining("; "));
            return new IllegalArgumentException(errors, error);
        }
        Throwable named = error.getCause() instanceof BindException ? error.getCause() : error;
        return named == root
                ? error
                : new IllegalArgumentException(named.getMessage() + ": " + root.getMessage(), error);
    }

    private ConfigurableEnvironment environmentWith(ImportedProperties source) {
        MutablePropertySources sources = new MutablePropertySources();
        context.getEnvironment().getPropertySources().stream()
                .filter(other -> !ConfigurationPropertySources.isAttachedConfigurationPropertySource(other))
                .forEach(sources::addLast);
        sources.replace(old.getName(), source);
        ConfigurableEnvironment environment = new AbstractEnvironment(sources) {};
        environment.setConversionService(context.getEnvironment().getConversionService());
        ConfigurationPropertySources.attach(environment);
        return environment;
    }

    /** Binds in a context of its own, which shares the application's converters and validators, and publishes no event to it. */
    private Prepared prepare(ImportedProperties source) {
        ConfigurableEnvironment environment = environmentWith(source);
        try (GenericApplicationContext scratch = new GenericApplicationContext()) {
            scratch.setEnvironment(environment);
            scratch.setClassLoader(context.getClassLoader());
            scratch.getDefaultListableBeanFactory().setParentBeanFactory(context.getBeanFactory());
            scratch.getBeanFactory()
                    .setConversionService(context.getBeanFactory().getConversionService());
            ConfigurationPropertiesBindingPostProcessor.register(scratch);
            // Otherwise the application's record of bound properties would get those of a config that may be rejected.
            scratch.registerBean(BoundConfigurationProperties.class.getName(), BoundConfigurationProperties.class);
            scratch.refresh();
            Map<PropertiesBean, Object> instances = new LinkedHashMap<>();
            touched.stream()
                    .filter(PropertiesBean::canBeRebuilt)
                    .forEach(bean -> instances.put(bean, bean.rebuild(scratch)));
            return new Prepared(source, instances, LogLevels.of(environment));
        }
    }

    private void activate(Prepared prepared, LogLevels earlierLevels) {
        context.getEnvironment().getPropertySources().replace(old.getName(), prepared.source());
        prepared.instances().forEach((bean, instance) -> {
            if (bean.isSingleton() && !bean.isImmutable()) {
                bean.update(instance, changed);
            }
        });
        prepared.levels().replace(earlierLevels, context);
        if (HAS_CLOUD) {
            CloudRefresh.run(context, changed.all());
        }
        context.publishEvent(new ConfigChangedEvent(context, changed.all()));
    }

    private void warnOfStaleBeans() {
        for (PropertiesBean bean : touched) {
            if (bean.isSingleton() && (bean.isImmutable() || !bean.canBeRebuilt() && !HAS_CLOUD)) {
                LOG.warn("The bean '" + bean.name() + "' keeps its old properties until the next start");
            } else if (bean.isSingleton()
                    && !bean.canBeRebuilt()
                    && changed.all().stream()
                            .anyMatch(name -> old.containsProperty(name) && !next.containsProperty(name))) {
                LOG.warn("The bean '" + bean.name()
                        + "' may keep a property that was removed, unless it has @RefreshScope");
            }
        }
    }
}
