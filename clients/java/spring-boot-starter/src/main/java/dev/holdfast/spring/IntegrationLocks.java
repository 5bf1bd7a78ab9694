package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import java.util.UUID;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.locks.LockRegistry;

/** The lock registry and the leadership of Spring Integration. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(LockRegistry.class)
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
}
