package dev.holdfast.spring;

import java.util.Set;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.scope.refresh.RefreshScope;
import org.springframework.context.ConfigurableApplicationContext;

/** Does what a refresh of Spring Cloud does, for an application that has that. */
final class CloudRefresh {
    private CloudRefresh() {}

    static void run(ConfigurableApplicationContext context, Set<String> names) {
        context.publishEvent(new EnvironmentChangeEvent(context, names));
        context.getBeanProvider(RefreshScope.class).ifAvailable(scope -> {
            scope.refreshAll();
            // The beans would be created at their next use, which is too late to reject the config.
            ConfigurableListableBeanFactory beans = context.getBeanFactory();
            for (String name : beans.getBeanDefinitionNames()) {
                BeanDefinition definition = beans.getBeanDefinition(name);
                if ("refresh".equals(definition.getScope()) && !definition.isLazyInit()) {
                    beans.getBean(name);
                }
            }
        });
    }
}
