package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Import;

/** Adds a client, and the locks for ShedLock and Spring Integration, unless the application has its own. */
@AutoConfiguration
@Conditional(WhenEnabled.class)
@EnableConfigurationProperties(HoldfastProperties.class)
@Import({SchedulerLocks.class, IntegrationLocks.class, HealthOfBoot3.class, HealthOfBoot4.class})
public final class HoldfastAutoConfiguration {
    HoldfastAutoConfiguration() {}

    /** Spring closes it when it destroys the beans, which is after the web server and the schedulers have stopped. */
    @Bean
    @ConditionalOnMissingBean
    Holdfast holdfast(HoldfastProperties settings) {
        return settings.connect();
    }

    @Bean
    StartCheck holdfastStartCheck(
            ConfigurableListableBeanFactory beans, Holdfast holdfast, HoldfastProperties settings) {
        return new StartCheck(beans, holdfast, settings.checkAtStart());
    }
}
