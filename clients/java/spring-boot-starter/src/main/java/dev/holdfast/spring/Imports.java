package dev.holdfast.spring;

import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.context.event.ApplicationFailedEvent;
import org.springframework.boot.context.event.ApplicationPreparedEvent;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;

/** The imports of one application, which it ties to the application's life. Each {@code SpringApplication} creates one. */
final class Imports implements ApplicationListener<ApplicationEvent>, Ordered {
    private static final String BEAN = "holdfastImports";
    /**
     * The loader finds this object as a default property, because Spring Cloud keeps those when it loads the config again. The
     * bootstrap context would not do: its type differs between Spring Boot 3 and 4.
     */
    private static final String PROPERTY = "holdfast-imports";

    private static final String DEFAULTS = "defaultProperties";

    private final List<LiveImport> open = new CopyOnWriteArrayList<>();
    private volatile SpringApplication application;
    private volatile ConfigurableApplicationContext context;
    private volatile boolean isStarted;

    static Imports find(Binder binder) {
        return binder.bind(PROPERTY, Object.class).map(Imports.class::cast).orElse(null);
    }

    /** This is just before the config is loaded. */
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE + 9;
    }

    @Override
    public void onApplicationEvent(ApplicationEvent event) {
        if (event instanceof ApplicationEnvironmentPreparedEvent prepared && context == null) {
            application = prepared.getSpringApplication();
            announceIn(prepared.getEnvironment().getPropertySources());
        }
        // The events of child contexts arrive here too.
        if (event.getSource() != application && event.getSource() != context) {
            return;
        }
        if (event instanceof ApplicationPreparedEvent prepared) {
            context = prepared.getApplicationContext();
            context.getBeanFactory().registerSingleton(BEAN, new Status(open));
        } else if (event instanceof ApplicationStartedEvent) {
            isStarted = true;
            open.forEach(imported -> imported.live().confirm());
        } else if (event instanceof ApplicationFailedEvent failed) {
            open.forEach(imported -> imported.live().reject(failed.getException()));
            open.forEach(LiveImport::close);
        } else if (event instanceof ContextClosedEvent) {
            open.forEach(LiveImport::close);
        }
    }

    private void announceIn(MutablePropertySources sources) {
        Map<String, Object> defaults = new HashMap<>();
        if (sources.remove(DEFAULTS) instanceof EnumerablePropertySource<?> earlier) {
            Arrays.stream(earlier.getPropertyNames()).forEach(name -> defaults.put(name, earlier.getProperty(name)));
        }
        defaults.put(PROPERTY, this);
        sources.addLast(new MapPropertySource(DEFAULTS, defaults));
    }

    /** The imports as a bean. This class itself would be registered as a listener a second time. */
    record Status(List<LiveImport> imports) {}

    boolean hasContext() {
        return context != null;
    }

    void add(LiveImport imported) {
        open.add(imported);
    }

    /** Spring Boot reports readiness from the end of the start on. */
    void checkReadiness() {
        ApplicationAvailability availability = isStarted
                ? context.getBeanProvider(ApplicationAvailability.class).getIfAvailable()
                : null;
        if (availability == null || availability.getReadinessState() != ReadinessState.ACCEPTING_TRAFFIC) {
            throw new IllegalStateException("the application is not ready");
        }
    }

    synchronized void refresh(ImportedProperties old, ImportedProperties next) {
        new Refresh(context, old, next).run();
    }

    @Override
    public String toString() {
        return open.toString();
    }
}
