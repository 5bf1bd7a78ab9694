package dev.holdfast.spring;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.validation.BindValidationException;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.util.ClassUtils;
import org.springframework.validation.FieldError;

/**
 * Moves a running application from one config to the next. If that throws, the application has the previous one.
 *
 * <p>Everything that has a changed property is first built with both configs. Only what works with the old one can reject the new.
 */
final class Refresh {
    private static final Log LOG = LogFactory.getLog(Refresh.class);
    private static final boolean HAS_CLOUD = ClassUtils.isPresent(
            "org.springframework.cloud.context.environment.EnvironmentChangeEvent", Refresh.class.getClassLoader());

    private final ConfigurableApplicationContext context;
    private final ImportedProperties old;
    private final ImportedProperties next;
    private final ChangedNames changed;

    /** All that a config gives the application. It is built without a change to that. */
    private record Prepared(ImportedProperties source, Map<PropertiesBean, Object> instances, LogLevels levels) {}

    Refresh(ConfigurableApplicationContext context, ImportedProperties old, ImportedProperties next) {
        this.context = context;
        this.old = old;
        this.next = next;
        changed = new ChangedNames(old, next, Rehearsal.environmentWith(context.getEnvironment(), next));
    }

    /** Returns the beans that may keep old values until the next start. */
    Set<String> run() {
        if (changed.all().isEmpty()) {
            context.getEnvironment().getPropertySources().replace(old.getName(), next);
            return Set.of();
        }
        List<PropertiesBean> touched = PropertiesBean.touchedBy(changed, context.getBeanFactory());
        List<ValueCheck> values = ValueCheck.touchedBy(changed, context.getBeanFactory());
        try (Rehearsal withOld = new Rehearsal(context, old);
                Rehearsal withNext = new Rehearsal(context, next)) {
            Prepared before = new Prepared(old, new LinkedHashMap<>(), LogLevels.of(withOld.environment()));
            Prepared after = new Prepared(next, new LinkedHashMap<>(), LogLevels.of(withNext.environment()));
            for (PropertiesBean bean : touched) {
                if (works(() -> before.instances().put(bean, withOld.build(bean)))) {
                    after.instances().put(bean, withNext.build(bean));
                }
            }
            for (ValueCheck value : values) {
                if (works(() -> value.check(withOld.environment(), context.getBeanFactory()))) {
                    value.check(withNext.environment(), context.getBeanFactory());
                }
            }
            moveOrReturn(before, after);
            LOG.info("Applied " + next.config() + ", with " + changed.all().size() + " changed properties");
            return staleBeans(touched, after.instances().keySet(), values);
        } catch (RuntimeException e) {
            // A setter may have written to a static field.
            try (Rehearsal again = new Rehearsal(context, old)) {
                touched.forEach(bean -> works(() -> again.build(bean)));
            }
            throw explained(e);
        }
    }

    private static boolean works(Runnable step) {
        try {
            step.run();
            return true;
        } catch (RuntimeException e) {
            LOG.debug("A bean cannot be checked, because it also fails with the present config", e);
            return false;
        }
    }

    private void moveOrReturn(Prepared before, Prepared after) {
        try {
            move(before, after);
        } catch (RuntimeException e) {
            try {
                move(after, before);
            } catch (RuntimeException again) {
                LOG.error("Cannot return to " + old.config(), again);
            }
            throw e;
        }
    }

    private void move(Prepared from, Prepared to) {
        context.getEnvironment().getPropertySources().replace(old.getName(), to.source());
        to.instances().forEach((bean, instance) -> {
            if (bean.isRunning() && bean.canBeUpdated()) {
                bean.update(from.instances().get(bean), instance);
            }
        });
        to.levels().replace(from.levels(), context);
        if (HAS_CLOUD) {
            CloudRefresh.run(context, changed.all());
        }
        context.publishEvent(new ConfigChangedEvent(context, changed.all()));
    }

    /** Spring's outermost message names only the bean, and its innermost only the mistake. */
    private static RuntimeException explained(RuntimeException error) {
        Throwable root = NestedExceptionUtils.getMostSpecificCause(error);
        if (root instanceof BindValidationException invalid) {
            String errors = invalid.getValidationErrors().getAllErrors().stream()
                    .map(it -> it.getObjectName() + (it instanceof FieldError field ? "." + field.getField() : "") + " "
                            + Objects.requireNonNullElse(it.getDefaultMessage(), it.getCode()))
                    .collect(Collectors.joining("; "));
            return new IllegalArgumentException(errors, error);
        }
        Throwable named = error.getCause() instanceof BindException ? error.getCause() : error;
        return named == root
                ? error
                : new IllegalArgumentException(named.getMessage() + ": " + root.getMessage(), error);
    }

    private Set<String> staleBeans(List<PropertiesBean> touched, Set<PropertiesBean> rebuilt, List<ValueCheck> values) {
        Set<String> stale = new TreeSet<>();
        touched.stream()
                .filter(bean -> !bean.canBeUpdated() || bean.isOfSpring() || !rebuilt.contains(bean))
                .forEach(bean -> stale.add(bean.name()));
        values.forEach(value -> stale.add(value.bean()));
        // A bean of a scope is created again, and only its proxy is a singleton.
        stale.removeIf(name -> !context.getBeanFactory().containsSingleton(name)
                || context.containsBeanDefinition(ScopedProxyUtils.getTargetBeanName(name)));
        return stale;
    }
}
