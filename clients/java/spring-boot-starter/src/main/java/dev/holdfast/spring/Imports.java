package dev.holdfast.spring;

import java.util.Comparator;
import java.util.Iterator;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.springframework.beans.TypeMismatchException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.context.event.ApplicationFailedEvent;
import org.springframework.boot.context.event.ApplicationPreparedEvent;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindException;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.util.PlaceholderResolutionException;

/** Opens the imports of one application, and ties them to its life. Each {@code SpringApplication} creates one. */
final class Imports implements ApplicationListener<ApplicationEvent>, Ordered {
    private static final String BEAN = "holdfastImports";
    /** The failures of a start that are certain to be about properties. */
    private static final List<Class<?>> OF_CONFIG = List.of(
            ConfigurationPropertiesBindException.class,
            BindException.class,
            PlaceholderResolutionException.class,
            TypeMismatchException.class);

    private final List<LiveImport> open = new CopyOnWriteArrayList<>();
    private volatile SpringApplication application;
    private volatile ConfigurableApplicationContext context;
    private volatile boolean isStarted;

    /** The imports as a bean. This class itself would be registered as a listener a second time. */
    record Status(List<LiveImport> imports) {}

    /** This is just after the config files are read, and before logging is set up. */
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE + 11;
    }

    @Override
    public void onApplicationEvent(ApplicationEvent event) {
        if (event instanceof ApplicationEnvironmentPreparedEvent prepared) {
            // An application can run again, as at Spring Cloud's /actuator/restart.
            open.forEach(LiveImport::close);
            open.clear();
            isStarted = false;
            application = prepared.getSpringApplication();
            openAll(prepared.getEnvironment());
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
            fail(failed.getException());
        } else if (event instanceof ContextClosedEvent) {
            open.forEach(LiveImport::close);
        }
    }

    private void openAll(ConfigurableEnvironment environment) {
        MutablePropertySources sources = environment.getPropertySources();
        List<ImportLoader.Place> places = sources.stream()
                .filter(ImportLoader.Place.class::isInstance)
                .map(ImportLoader.Place.class::cast)
                .toList();
        if (places.isEmpty()) {
            return;
        }
        BindHandler strict = new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter());
        HoldfastProperties settings =
                Binder.get(environment).bindOrCreate("holdfast", Bindable.of(HoldfastProperties.class), strict);
        if (settings.enabled()) {
            // An import of the main file is ahead of the profiles' files, but must not be ahead of their own imports.
            Iterator<ImportResource> resources = places.stream()
                    .map(ImportLoader.Place::resource)
                    .sorted(Comparator.comparing(resource -> !resource.isOfProfile()))
                    .iterator();
            for (ImportLoader.Place place : places) {
                LiveImport imported = new LiveImport(resources.next(), settings, this);
                open.add(imported);
                sources.addBefore(place.getName(), imported.source());
            }
        }
    }

    /**
     * Any other failure, such as a port that is in use, may have nothing to do with a release. A rollout withdraws one under which
     * a replica ends three times, whatever the cause.
     */
    private void fail(Throwable failure) {
        Stream.iterate(failure, Objects::nonNull, Throwable::getCause)
                .limit(64)
                .filter(cause -> OF_CONFIG.stream().anyMatch(type -> type.isInstance(cause)))
                .findFirst()
                .ifPresent(cause -> open.forEach(imported -> imported.live().reject(cause)));
        open.forEach(LiveImport::close);
    }

    /** Spring Boot reports no readiness until the runners have returned, which a worker's never does. */
    void checkReadiness() {
        if (!isStarted) {
            throw new IllegalStateException("the application is starting");
        }
        ApplicationAvailability availability =
                context.getBeanProvider(ApplicationAvailability.class).getIfAvailable();
        if (availability != null && availability.getState(ReadinessState.class) == ReadinessState.REFUSING_TRAFFIC) {
            throw new IllegalStateException("the application is not ready");
        }
        if (availability != null && availability.getState(LivenessState.class) == LivenessState.BROKEN) {
            throw new IllegalStateException("the application is broken");
        }
    }

    synchronized Set<String> refresh(ImportedProperties old, ImportedProperties next) {
        return new Refresh(context, old, next).run();
    }
}
