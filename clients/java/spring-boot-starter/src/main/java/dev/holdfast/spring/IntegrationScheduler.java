package dev.holdfast.spring;

import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;

/**
 * Under Spring Boot 3, the mere presence of Spring Integration adds a scheduler, which is an executor too. The starter brings that
 * library along, so it keeps the scheduler from competing with the application's own for {@code @Scheduled}, {@code @Async} and
 * injection.
 */
@AutoConfiguration
final class IntegrationScheduler implements BeanFactoryPostProcessor {
    private static final String NAME = "taskScheduler";

    @Override
    public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
        if (beans.containsBeanDefinition(NAME)) {
            BeanDefinition scheduler = beans.getBeanDefinition(NAME);
            if (String.valueOf(scheduler.getFactoryBeanName()).contains("IntegrationAutoConfiguration")) {
                scheduler.setFallback(true);
                beans.clearMetadataCache();
            }
        }
    }
}
