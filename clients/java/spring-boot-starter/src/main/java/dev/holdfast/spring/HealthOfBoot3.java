package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import java.util.List;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** The health indicator for Spring Boot 3. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(HealthIndicator.class)
@ConditionalOnProperty(name = "management.health.holdfast.enabled", matchIfMissing = true)
class HealthOfBoot3 {
    @Bean
    @ConditionalOnMissingBean(name = "holdfastHealthIndicator")
    HealthIndicator holdfastHealthIndicator(Holdfast holdfast, ObjectProvider<Imports.Status> status) {
        HealthReport report = new HealthReport(
                holdfast,
                status.getIfAvailable(() -> new Imports.Status(List.of())).imports());
        return () -> (report.isUp() ? Health.up() : Health.unknown())
                .withDetails(report.details())
                .build();
    }
}
