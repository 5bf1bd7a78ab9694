package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import java.util.List;
import java.util.UUID;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.scheduling.TaskScheduler;

/** The lock registry and the leadership of Spring Integration. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(LockRegistry.class)
@Import(IntegrationLocks.KeepScheduler.class)
class IntegrationLocks {
    @Bean
    @ConditionalOnMissingBean(LockRegistry.class)
    HoldfastLockRegistry holdfastLockRegistry(Holdfast holdfast, HoldfastProperties settings) {
        return new HoldfastLockRegistry(holdfast, settings.lockTtl());
    }

    @Bean
    @ConditionalOnProperty("holdfast.leader-role")
    HoldfastLeaderInitiator holdfastLeaderInitiator(Holdfast holdfast, HoldfastProperties settings) {
        return new HoldfastLeaderInitiator(
                holdfast,
                new DefaultCandidate(UUID.randomUUID().toString(), settings.leaderRole()),
                settings.lockTtl());
    }

    /**
     * Under Spring Boot 3, the mere presence of Spring Integration adds a scheduler named "taskScheduler", to which the
     * application's {@code @Scheduled} methods would move. It adds none if the application's only one has that name too.
     */
    static final class KeepScheduler implements ImportBeanDefinitionRegistrar {
        private static final String NAME = "taskScheduler";

        @Override
        public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
            if (registry instanceof ConfigurableListableBeanFactory beans && !beans.containsBean(NAME)) {
                List<String> schedulers = List.of(beans.getBeanNamesForType(TaskScheduler.class, true, false));
                schedulers.stream()
                        .filter(name -> schedulers.size() == 1
                                || beans.containsBeanDefinition(name)
                                        && beans.getBeanDefinition(name).isPrimary())
                        .findFirst()
                        .ifPresent(name -> registry.registerAlias(name, NAME));
            }
        }
    }
}
