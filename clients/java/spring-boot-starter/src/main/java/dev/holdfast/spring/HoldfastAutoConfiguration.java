package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.LazyInitializationExcludeFilter;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Import;
import org.springframework.core.annotation.AnnotatedElementUtils;

/** Adds a client, and the locks for ShedLock and Spring Integration, unless the application has its own. */
@AutoConfiguration
@Conditional(WhenEnabled.class)
@EnableConfigurationProperties(HoldfastProperties.class)
@Import({SchedulerLocks.class, IntegrationLocks.class, HealthOfBoot3.class, HealthOfBoot4.class})
public final class HoldfastAutoConfiguration {
    HoldfastAutoConfiguration() {}

    /** Otherwise an application with lazy initialization would start with a config that it cannot bind, and so pass a bad release. */
    @Bean
    static LazyInitializationExcludeFilter holdfastEagerProperties() {
        return (name, definition, type) ->
                type != null && AnnotatedElementUtils.hasAnnotation(type, ConfigurationProperties.class);
    }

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
