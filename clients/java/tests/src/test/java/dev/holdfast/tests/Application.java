package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Configuration;

/** Starts Spring Boot in this JVM, with the settings of the extension. */
final class Application {
    private Application() {}

    @Configuration(proxyBeanMethods = false)
    @EnableAutoConfiguration
    static class Base {}

    static SpringApplicationBuilder with(Class<?>... sources) {
        return new SpringApplicationBuilder(Base.class)
                .sources(sources)
                .web(WebApplicationType.NONE)
                .bannerMode(Banner.Mode.OFF)
                .properties("logging.level.root=warn");
    }

    /** Returns the messages of the exception with which a start fails, and of its causes. */
    static String failure(SpringApplicationBuilder application, String... arguments) {
        Throwable error = assertThrows(
                RuntimeException.class, () -> application.run(arguments).close());
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause)
                .map(Throwable::getMessage)
                .collect(Collectors.joining("\n"));
    }
}
