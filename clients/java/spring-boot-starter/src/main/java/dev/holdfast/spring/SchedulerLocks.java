package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.shedlock.HoldfastLockProvider;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.ExtendedLockConfigurationExtractor;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Gives ShedLock its provider. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(SchedulerLock.class)
class SchedulerLocks {
    /** Checks the application's {@code @SchedulerLock} methods, and returns the names of their locks unless they depend on a call. */
    static List<String> names(ConfigurableListableBeanFactory beans) {
        ExtendedLockConfigurationExtractor extractor = beans.getBean(ExtendedLockConfigurationExtractor.class);
        Set<String> names = new TreeSet<>();
        for (String name : beans.getSingletonNames()) {
            Object bean = beans.getSingleton(name);
            if (bean != null
                    && AnnotationUtils.isCandidateClass(AopProxyUtils.ultimateTargetClass(bean), SchedulerLock.class)) {
                lockedMethods(AopProxyUtils.ultimateTargetClass(bean))
                        .forEach(method -> check(extractor, bean, method).ifPresent(names::add));
            }
        }
        return List.copyOf(names);
    }

    private static List<Method> lockedMethods(Class<?> type) {
        try {
            return Arrays.stream(ReflectionUtils.getUniqueDeclaredMethods(
                            ClassUtils.getUserClass(type), ReflectionUtils.USER_DECLARED_METHODS))
                    .filter(method -> AnnotatedElementUtils.hasAnnotation(method, SchedulerLock.class))
                    .toList();
        } catch (IllegalStateException lacksOptionalLibrary) {
            return List.of();
        }
    }

    private static Optional<String> check(ExtendedLockConfigurationExtractor extractor, Object bean, Method method) {
        try {
            if ((method.getModifiers() & (Modifier.FINAL | Modifier.STATIC | Modifier.PRIVATE)) != 0) {
                throw new IllegalArgumentException("a final, static or private method would run without its lock");
            }
            return method.getParameterCount() > 0
                    ? Optional.empty()
                    : extractor
                            .getLockConfiguration(bean, method, new Object[0])
                            .map(LockConfiguration::getName);
        } catch (IllegalArgumentException e) {
            throw new HoldfastStartException("lock " + ClassUtils.getQualifiedMethodName(method), e);
        }
    }

    @Bean
    @ConditionalOnMissingBean(LockProvider.class)
    HoldfastLockProvider holdfastLockProvider(Holdfast holdfast, HoldfastProperties settings) {
        return new HoldfastLockProvider(holdfast, settings.scheduler().maxTtl());
    }

    /** Without {@code @EnableSchedulerLock}, ShedLock's annotation does nothing, and every replica runs the job. */
    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(SchedulerLock.class)
    @ConditionalOnMissingBean(ExtendedLockConfigurationExtractor.class)
    @EnableSchedulerLock(
            defaultLockAtMostFor = "${holdfast.scheduler.lock-at-most-for:" + HoldfastLockProvider.WHILE_RUNNING + "}")
    static class Enabled {}
}
