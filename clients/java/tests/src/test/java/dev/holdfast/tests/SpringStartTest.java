package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;

/** A start with wrong settings, and during an outage. */
@Tag("spring")
@ExtendWith(HoldfastExtension.class)
class SpringStartTest {
    private final HoldfastServer server;

    SpringStartTest(HoldfastServer server) {
        this.server = server;
    }

    private static void expectFailure(String cause, String... arguments) {
        String messages = Application.failure(Application.with(), arguments);
        assertTrue(messages.contains(cause), messages);
    }

    @Test
    void aWrongSettingStopsTheStart() {
        expectFailure("holdfast.endpiont", "--holdfast.endpiont=a:1");
        expectFailure(
                "holdfast.config.relased", "--holdfast.config.relased=true", "--spring.config.import=holdfast:a/");
        expectFailure("HOLDFAST_ENDPOINT", "--holdfast.endpoint=");
        expectFailure("missing.token", "--holdfast.token-file=missing.token");
        expectFailure("namespace-not-found", "--holdfast.namespace=absent");
        expectFailure("holdfast.lock-ttl is 15 ms", "--holdfast.lock-ttl=15");
        expectFailure("invalid-name", "--holdfast.leader-role=" + "x".repeat(300));
    }

    @Test
    void aJobThatCannotBeLockedStopsTheStart() {
        assertTrue(Application.failure(Application.with(FinalJob.class)).contains("without its lock"));
        assertTrue(Application.failure(Application.with(DailyJob.class)).contains("lockAtLeastFor is longer"));
    }

    static class FinalJob {
        @SchedulerLock(name = "final")
        public final void run() {}
    }

    static class DailyJob {
        @SchedulerLock(name = "daily", lockAtLeastFor = "23h")
        public void run() {}
    }

    @Test
    void aReleaseWithoutALayerOfTheImportStopsTheStart() throws Exception {
        server.client().put("top/key", "value");
        new Cli(server).run("config", "release", "create", "top/");
        new Cli(server).run("config", "release", "rollout", "top/");
        expectFailure(
                "lacks the layer base/",
                "--spring.config.import=holdfast:base/;top/",
                "--holdfast.config.released=true");
    }

    @Test
    void aFileThatGivesAPropertyTwoValuesStopsTheStart(@TempDir Path directory) throws Exception {
        Path file = Files.writeString(directory.resolve("twice.yml"), "z: {y: 1}\nz.y: 2\n");
        new Cli(server).run("config", "import", file.toString(), "--prefix", "twice/");
        expectFailure("give the property z.y two values", "--spring.config.import=holdfast:twice/");
    }

    @Test
    void theShortFormOfAListIsExpanded(@TempDir Path directory) throws Exception {
        Path file = Files.writeString(directory.resolve("short.properties"), "a.list[]=p, q\n");
        new Cli(server).run("config", "import", file.toString(), "--prefix", "short/");
        try (ConfigurableApplicationContext context =
                Application.with().run("--spring.config.import=holdfast:short/")) {
            assertEquals(
                    List.of("p", "q"),
                    Binder.get(context.getEnvironment())
                            .bind("a.list", Bindable.listOf(String.class))
                            .get());
        }
    }

    @Test
    void anEmptyPrefixStopsTheStartUnlessItIsOptional() throws Exception {
        server.client().put("filled/key", "value");
        expectFailure("no key starts with \"empty/\"", "--spring.config.import=holdfast:filled/;empty/");
        expectFailure(
                "no release of \"filled/\"",
                "--spring.config.import=holdfast:filled",
                "--holdfast.config.released=true");
        expectFailure(
                "namespace-not-found",
                "--spring.config.import=optional:holdfast:empty/",
                "--holdfast.namespace=absent");
        try (ConfigurableApplicationContext context =
                Application.with().run("--spring.config.import=optional:holdfast:later/")) {
            server.client().put("later/key", "value");
            Eventually.await(
                    "the first key",
                    () -> "value".equals(context.getEnvironment().getProperty("key")));
        }
    }

    @Test
    void theCacheHasOnlyAConfigWithWhichTheApplicationHasStarted(@TempDir Path cache) throws Exception {
        try (Relay relay = new Relay(server)) {
            String[] arguments = {
                "--spring.config.import=holdfast:cached/",
                "--holdfast.config.cache=" + cache,
                "--holdfast.endpoint=" + relay.endpoint()
            };
            server.client().put("cached/shop/port", "80");
            Application.with(SpringConfigTest.Shop.Enabled.class).run(arguments).close();
            server.client().put("cached/shop/port", "eighty");
            String messages = Application.failure(Application.with(SpringConfigTest.Shop.Enabled.class), arguments);
            assertTrue(messages.contains("shop.port"), messages);

            relay.cut();
            try (ConfigurableApplicationContext context =
                    Application.with(SpringConfigTest.Shop.Enabled.class).run(arguments)) {
                assertEquals(80, context.getBean(SpringConfigTest.Shop.class).getPort());
                Eventually.await("an unknown health", () -> health(context).matches("UNKNOWN .*fromCache=true.*"));
                server.client().put("cached/shop/port", "81");
                relay.heal();
                Eventually.await("a good health", () -> health(context).matches("UP .*lastContact.*fromCache=false.*"));
                assertEquals(81, context.getBean(SpringConfigTest.Shop.class).getPort());
            }
        }
    }

    @Test
    void aRefusalIsInTheHealthAndOnlyForbiddenStopsAStartFromTheCache(@TempDir Path cache) throws Exception {
        try (Relay relay = new Relay(server)) {
            String[] arguments = {
                "--spring.config.import=holdfast:refused/",
                "--holdfast.config.cache=" + cache,
                "--holdfast.endpoint=" + relay.endpoint()
            };
            server.client().put("refused/color", "blue");
            try (ConfigurableApplicationContext context = Application.with().run(arguments)) {
                relay.refuse(403, "forbidden");
                Eventually.await("the refusal", () -> health(context).matches("UNKNOWN .*error=forbidden.*"));
            }
            expectFailure("forbidden", arguments);

            relay.refuse(401, "unauthenticated");
            try (ConfigurableApplicationContext context = Application.with().run(arguments)) {
                assertEquals("blue", context.getEnvironment().getProperty("color"));
                assertTrue(health(context).matches("UNKNOWN .*error=unauthenticated.*"), health(context));
                relay.heal();
                Eventually.await("a good health", () -> health(context).matches("UP .*fromCache=false.*"));
            }
        }
    }

    /** The types differ between the versions of Spring Boot. */
    private static String health(ApplicationContext context) throws ReflectiveOperationException {
        Object indicator = context.getBean("holdfastHealthIndicator");
        return indicator
                .getClass()
                .getInterfaces()[0]
                .getMethod("health")
                .invoke(indicator)
                .toString();
    }

    @Test
    void theImportAndTheBeansHaveTheSettingsOfAProfileAndNotThoseOfTheImport(@TempDir Path directory) throws Exception {
        server.client().put("profile/color", "of the main file");
        server.client().put("prod/color", "blue");
        server.client().put("profile/holdfast/namespace", "of-the-import");
        Files.writeString(
                directory.resolve("application.properties"),
                "spring.config.import=holdfast:profile/\nholdfast.namespace=default\n");
        Files.writeString(
                directory.resolve("application-prod.properties"),
                "spring.config.import=holdfast:prod/\nholdfast.namespace=" + server.namespace());
        // The extension's setting would override the files.
        System.clearProperty("holdfast.namespace");
        try (ConfigurableApplicationContext context = Application.with()
                .run("--spring.config.location=" + directory + "/", "--spring.profiles.active=prod")) {
            assertEquals("blue", context.getEnvironment().getProperty("color"));
            assertEquals(server.namespace(), context.getBean(Holdfast.class).namespace());
        } finally {
            System.setProperty("holdfast.namespace", server.namespace());
        }
    }

    @Test
    void aDisabledStarterNeedsNoCluster() {
        String[] arguments = {
            "--holdfast.enabled=off", "--holdfast.endpoint=", "--spring.config.import=holdfast:absent/"
        };
        try (ConfigurableApplicationContext context = Application.with().run(arguments)) {
            assertEquals(Map.of(), context.getBeansOfType(Holdfast.class));
        }
    }
}
