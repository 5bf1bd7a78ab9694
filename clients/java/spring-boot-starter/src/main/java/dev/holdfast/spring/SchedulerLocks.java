package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.shedlock.HoldfastLockProvider;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.ExtendedLockConfigurationExtractor;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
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
    /** Returns the names in the application's {@code @SchedulerLock} annotations, unless they depend on a call. */
    static List<String> names(ConfigurableListableBeanFactory beans) {
        return Arrays.stream(beans.getBeanDefinitionNames())
                .map(name -> beans.getType(name, false))
                .filter(type -> type != null && AnnotationUtils.isCandidateClass(type, SchedulerLock.class))
                .flatMap(type -> Arrays.stream(ReflectionUtils.getUniqueDeclaredMethods(
                        ClassUtils.getUserClass(type), ReflectionUtils.USER_DECLARED_METHODS)))
                .map(method -> AnnotatedElementUtils.findMergedAnnotation(method, SchedulerLock.class))
                .filter(Objects::nonNull)
                .map(annotation -> beans.resolveEmbeddedValue(annotation.name()))
                .filter(name -> name != null && !name.isEmpty() && !name.contains("#{"))
                .distinct()
                .toList();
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
    @EnableSchedulerLock(defaultLockAtMostFor = "${holdfast.scheduler.lock-at-most-for:10m}")
    static class Enabled {}
}
