package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import java.util.List;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.util.ClassUtils;

/** Stops the start if the application could not take its locks. Otherwise that would show only when a job is due. */
record StartCheck(ConfigurableListableBeanFactory beans, Holdfast holdfast, boolean asksCluster)
        implements SmartInitializingSingleton {
    @Override
    public void afterSingletonsInstantiated() {
        List<String> locks = beans.containsBean("holdfastLockProvider") ? SchedulerLocks.names(beans) : List.of();
        if (!asksCluster) {
            return;
        }
        List<String> roles = ClassUtils.isPresent(
                        "org.springframework.integration.leader.Candidate", StartCheck.class.getClassLoader())
                ? beans.getBeanProvider(HoldfastLeaderInitiator.class).stream()
                        .map(HoldfastLeaderInitiator::role)
                        .toList()
                : List.of();
        List<LiveImport> imports = beans.getBeanProvider(Imports.Status.class).stream()
                .flatMap(status -> status.imports().stream())
                .toList();
        // The cache is there so that the application starts during an outage, and with a credential that has ended.
        if (imports.stream()
                .anyMatch(imported -> imported.live().isFromCache()
                        && (imported.holdfast().lastContact().isEmpty()
                                || imported.live().followError().isPresent()))) {
            LogFactory.getLog(StartCheck.class)
                    .warn("The config is from the cache, so the rights of this application are not checked");
            return;
        }
        try {
            holdfast.checkAccess(locks, roles);
        } catch (HoldfastException | IllegalArgumentException e) {
            throw new HoldfastStartException("serve this application in the namespace " + holdfast.namespace(), e);
        }
    }
}
