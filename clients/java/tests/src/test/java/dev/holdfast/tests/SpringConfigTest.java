package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.Txn;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import dev.holdfast.spring.ConfigChangedEvent;
import jakarta.validation.constraints.Max;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.core.env.Environment;
import org.springframework.validation.annotation.Validated;

/** Imports, their refresh and their releases. These tests also run without Spring Cloud. */
@Tag("spring")
@ExtendWith(HoldfastExtension.class)
class SpringConfigTest {
    private final HoldfastServer server;
    private final Holdfast holdfast;
    private final Cli cli;

    SpringConfigTest(HoldfastServer server) {
        this.server = server;
        holdfast = server.client();
        cli = new Cli(server);
    }

    @Validated
    @ConfigurationProperties("shop")
    public static class Shop {
        @Max(65_535)
        private volatile int port = 1;

        private volatile String homePage = "default";
        private final Map<String, String> routes = new ConcurrentHashMap<>();

        @EnableConfigurationProperties({Shop.class, Limits.class})
        static class Enabled {
            @EventListener
            void changed(ConfigChangedEvent event) {
                if (((ApplicationContext) event.getSource()).getBean(Shop.class).getPort() == 666) {
                    throw new IllegalArgumentException("the listener dislikes this port");
                }
            }
        }

        public int getPort() {
            return port;
        }

        public void setPort(int port) {
            this.port = port;
        }

        public String getHomePage() {
            return homePage;
        }

        public void setHomePage(String homePage) {
            this.homePage = homePage;
        }

        public Map<String, String> getRoutes() {
            return routes;
        }
    }

    @ConfigurationProperties("limits")
    record Limits(Duration timeout) {}

    private static ConfigurableApplicationContext start(String prefixes, String... more) {
        String[] arguments = Stream.concat(
                        Stream.of("--spring.config.import=holdfast:" + prefixes), Arrays.stream(more))
                .toArray(String[]::new);
        return Application.with(Shop.Enabled.class).run(arguments);
    }

    private String status(String prefix) throws IOException {
        return cli.get("~/rollout?prefix=" + prefix).toString();
    }

    private void release(String prefix, String... flags) throws IOException, InterruptedException {
        cli.run("config", "release", "create", prefix);
        cli.run(Stream.concat(Stream.of("config", "release", "rollout", prefix), Arrays.stream(flags))
                .toArray(String[]::new));
    }

    @Test
    void aLaterLayerBeatsAnEarlierOneHoldfastBeatsAProfileAndTheEnvironmentBeatsBoth(@TempDir Path directory)
            throws Exception {
        Files.writeString(
                directory.resolve("application.yml"),
                "spring.config.import: holdfast:base/;top/\nspring.profiles.active: dev\n");
        Files.writeString(directory.resolve("application-dev.yml"), "a: dev\nb: dev\nc: dev\nd: dev\n");
        Files.writeString(
                directory.resolve("base.yml"),
                "b: base\nc: base\nd: base\nx: {y: base, max-size: 1, hosts: [1, 2, 3], codes: {404: a}}\n");
        Files.writeString(
                directory.resolve("top.properties"),
                "c=top\nd=top\nx.y=top\nx.maxSize=2\nx.hosts[0]=9\nx.codes[500]=b\n");
        cli.run("config", "import", directory.resolve("base.yml").toString(), "--prefix", "base/");
        cli.run("config", "import", directory.resolve("top.properties").toString(), "--prefix", "top/");
        try (Child child = new Child(
                server,
                Map.of("D", "environment", "HOLDFAST_TIMEOUT", "1m30s"),
                Printing.class,
                "-Dspring.config.location=" + directory + "/")) {
            child.expect("[dev, base, top, environment, top, 2] [9] {404=a, 500=b}");
        }
    }

    static final class Printing {
        public static void main(String[] arguments) {
            try (ConfigurableApplicationContext context = Application.with().run()) {
                Environment environment = context.getEnvironment();
                Binder binder = Binder.get(environment);
                Child.emit(Stream.of("a", "b", "c", "d", "x.y", "x.max-size")
                                .map(environment::getProperty)
                                .toList() + " "
                        + binder.bind("x.hosts", Bindable.listOf(String.class)).get() + " "
                        + new TreeMap<>(binder.bind("x.codes", Bindable.mapOf(String.class, String.class))
                                .get()));
            }
        }
    }

    @Test
    void aDeletedKeyOrMapEntryGoesAwayAndAPlaceholderFollows() throws Exception {
        Map.of(
                        "shop/port",
                        "80",
                        "shop/home-page",
                        "https://${host}/",
                        "host",
                        "a",
                        "shop/routes/x",
                        "1",
                        "shop/routes/y",
                        "2")
                .forEach((name, value) -> holdfast.put("keys/" + name, value));
        try (ConfigurableApplicationContext context = start("keys/")) {
            Shop shop = context.getBean(Shop.class);
            holdfast.put("keys/host", "b");
            Eventually.await("the placeholder", () -> "https://b/".equals(shop.getHomePage()));
            holdfast.txn(Txn.when().then(Txn.Op.delete("keys/shop/home-page"), Txn.Op.delete("keys/shop/routes/x")));
            Eventually.await(
                    "the deletions",
                    () -> "default".equals(shop.getHomePage())
                            && Map.of("y", "2").equals(shop.getRoutes()));
            assertEquals(80, shop.getPort());

            holdfast.put("keys/shop.port", "81");
            Eventually.await("another spelling", () -> shop.getPort() == 81);

            holdfast.put("keys/limits/timeout", "1s");
            Eventually.await("a notice about the record", () -> status("keys/").contains("needs a restart"));

            holdfast.put("keys/logging/level/org.example", "trace");
            Eventually.await(
                    "the level",
                    () -> org.apache.commons.logging.LogFactory.getLog("org.example.A")
                            .isTraceEnabled());
        }
    }

    /** It has a dependency, derives and checks values, and has one that cannot be read. */
    @ConfigurationProperties("pool")
    public static class Pool {
        private final Shop shop;
        private final Shop nested = new Shop();
        private volatile int size;
        private volatile String secret;
        private volatile String summary;
        private volatile Shop replaceable = nested;

        @Value("${fixed:1}")
        private int fixed;

        Pool(Shop shop) {
            this.shop = shop;
        }

        @jakarta.annotation.PostConstruct
        void derive() {
            if (size < 0) {
                throw new IllegalStateException("the size is negative");
            }
            summary = List.of(size, secret, nested.getPort(), shop.getPort(), fixed)
                    .toString();
        }

        public void setSize(int size) {
            this.size = size;
        }

        public void setSecret(String secret) {
            this.secret = secret;
        }

        public Shop getInner() {
            return replaceable;
        }

        public void setInner(Shop inner) {
            replaceable = inner;
        }
    }

    @Test
    void aBeanWithADependencyAndAnInitializationIsCheckedAndUpdated() throws Exception {
        holdfast.put("whole/pool/secret", "a");
        try (ConfigurableApplicationContext context =
                Application.with(Shop.Enabled.class, Pool.class).run("--spring.config.import=holdfast:whole/")) {
            holdfast.txn(Txn.when()
                    .then(
                            Txn.Op.put("whole/pool/size", "2"),
                            Txn.Op.put("whole/pool/secret", "b"),
                            Txn.Op.put("whole/pool/inner/port", "3")));
            Eventually.await("the update", () -> "[2, b, 3, 1, 1]".equals(context.getBean(Pool.class).summary));
            for (List<String> mistake : List.of(
                    List.of("pool/size", "-1", "negative"),
                    List.of("pool/size", "x", "pool.size"),
                    List.of("fixed", "x", "${fixed:1}"))) {
                holdfast.txn(Txn.when().then(Txn.Op.put("whole/" + mistake.get(0), mistake.get(1))));
                Eventually.await(
                        "the rejection of " + mistake, () -> status("whole/").contains(mistake.get(2)));
                assertEquals("[2, b, 3, 1, 1]", context.getBean(Pool.class).summary);
                holdfast.put("whole/pool/size", "2");
            }
        }
    }

    /** Its setters are not the inverses of its getters. */
    @ConfigurationProperties("odd")
    public static class Odd {
        static volatile int shared;
        private final List<String> denied = new CopyOnWriteArrayList<>();
        private final AtomicLong millis = new AtomicLong(1);
        private volatile String name;
        private final Shop main = new Shop();
        private volatile Shop backup;

        public Shop getMain() {
            return main;
        }

        public void setBackup(Shop backup) {
            this.backup = backup;
        }

        @jakarta.annotation.PostConstruct
        void defaults() {
            backup = backup == null ? main : backup;
        }

        public List<String> getDenied() {
            return denied;
        }

        public long getSeconds() {
            return millis.get();
        }

        public void setSeconds(long seconds) {
            millis.set(seconds * 1_000);
        }

        public Optional<String> getName() {
            return Optional.ofNullable(name);
        }

        public void setName(String name) {
            this.name = name;
        }

        public void setShared(int value) {
            shared = value;
        }
    }

    @ConfigurationProperties("owner")
    public static class Owner implements AutoCloseable {
        public void setSize(int size) {}

        @Override
        public void close() {}
    }

    @Test
    void settersRunOnceAndABeanThatOwnsSomethingIsChecked() throws Exception {
        holdfast.put("odd/odd/shared", "1");
        try (ConfigurableApplicationContext context =
                Application.with(Odd.class, Owner.class).run("--spring.config.import=holdfast:odd/")) {
            Odd odd = context.getBean(Odd.class);
            holdfast.txn(Txn.when().then(Txn.Op.put("odd/odd/seconds", "2"), Txn.Op.put("odd/odd/name", "a")));
            Eventually.await(
                    "the update",
                    () -> odd.getSeconds() == 2_000 && odd.getName().isPresent());
            holdfast.txn(Txn.when().then(Txn.Op.delete("odd/odd/seconds"), Txn.Op.delete("odd/odd/name")));
            holdfast.put("odd/odd/backup/port", "2");
            Eventually.await(
                    "a backup of its own",
                    () -> odd.backup.getPort() == 2 && odd.getMain().getPort() == 1);
            Eventually.await(
                    "the removal", () -> odd.getSeconds() == 1 && odd.getName().isEmpty());
            holdfast.txn(Txn.when().then(Txn.Op.put("odd/odd/shared", "2"), Txn.Op.put("odd/owner/size", "many")));
            Eventually.await("the rejection", () -> status("odd/").contains("owner.size"));
            assertEquals(1, Odd.shared);
        }
    }

    /** Spring gives such a class a field with its bean factory. */
    @Configuration
    @ConfigurationProperties("full")
    public static class Full {
        private volatile int size;

        public void setSize(int size) {
            this.size = size;
        }

        @Bean
        @ConfigurationProperties("entries")
        Map<String, String> entries() {
            return new ConcurrentHashMap<>();
        }
    }

    @ConfigurationProperties("stopping")
    public static class Stopping {
        private volatile boolean isStopped;

        public void setSize(int size) {}

        @jakarta.annotation.PreDestroy
        void stop() {
            isStopped = true;
        }
    }

    @Test
    void aChangeHarmsNeitherTheContextNorABeanThatMustBeDestroyed() throws Exception {
        holdfast.put("harm/full/size", "1");
        try (ConfigurableApplicationContext context = Application.with(Full.class, Stopping.class)
                .run(
                        "--spring.config.import=holdfast:harm/",
                        "--spring.cloud.refresh.never-refreshable=" + Stopping.class.getName())) {
            Full full = context.getBean(Full.class);
            Holdfast bean = context.getBean(Holdfast.class);
            holdfast.txn(Txn.when()
                    .then(
                            Txn.Op.put("harm/full/size", "2"),
                            Txn.Op.put("harm/entries/a", "b"),
                            Txn.Op.put("harm/stopping/size", "2")));
            Eventually.await("the notice", () -> status("harm/").contains("needs a restart"));
            assertEquals(2, full.size);
            assertEquals(Map.of("a", "b"), context.getBean("entries"));
            assertSame(bean, context.getBean(Holdfast.class));
            assertFalse(context.getBean(Stopping.class).isStopped);
        }
    }

    @Test
    void anEntryOfBothConfigsIsNeverMissingFromAList() throws Exception {
        holdfast.put("lists/odd/denied", "always");
        String[] arguments = {
            "--spring.config.import=holdfast:lists/", "--spring.cloud.refresh.never-refreshable=" + Odd.class.getName()
        };
        try (ConfigurableApplicationContext context =
                Application.with(Odd.class).run(arguments)) {
            List<String> denied = context.getBean(Odd.class).getDenied();
            for (int round = 0; round < 40; round++) {
                holdfast.put("lists/odd/denied", round + ",always");
                Instant end = Instant.now().plus(Eventually.TIMEOUT);
                while (!List.of("" + round, "always").equals(List.copyOf(denied))) {
                    assertTrue(denied.contains("always") && Instant.now().isBefore(end));
                }
            }
        }
    }

    @Test
    void aWorkerPassesAReleaseAndAStartThatFailsForAnotherReasonDoesNotWithdrawIt() throws Exception {
        holdfast.put("worker/shop/port", "80");
        release("worker/");
        holdfast.put("worker/shop/port", "81");
        release("worker/", "--step=canary=true", "--pause=1s");
        String[] arguments = {
            "--spring.config.import=holdfast:worker/",
            "--holdfast.config.released=true",
            "--holdfast.config.labels.canary=true"
        };
        assertTrue(
                Application.failure(Application.with(Unlucky.class), arguments).contains("in use"));
        Application.with(Worker.class).run(arguments).close();
        assertEquals("v2", cli.get("~/rollout?prefix=worker/").get("current").asText());
    }

    static class Unlucky {
        Unlucky() {
            throw new IllegalStateException("the port is in use");
        }
    }

    /** The application is not ready while this runs. */
    static class Worker implements org.springframework.boot.CommandLineRunner {
        @Override
        public void run(String... arguments) throws Exception {
            String[] command = {
                Cli.program(),
                "config",
                "release",
                "status",
                "worker/",
                "--wait=1m",
                "--endpoint",
                System.getProperty("holdfast.endpoint"),
                "--namespace",
                System.getProperty("holdfast.namespace")
            };
            Cli.execute(new ProcessBuilder(command));
        }
    }

    @Test
    void aBadReleaseIsRejectedAndTheApplicationKeepsItsConfig() throws Exception {
        holdfast.put("bad/shop/port", "80");
        release("bad/");
        try (ConfigurableApplicationContext context = start("bad/", "--holdfast.config.released=true")) {
            List<List<String>> mistakes = List.of(
                    List.of("shop/port", "eighty", "shop.port"),
                    List.of("shop/port", "70000", "shop.port must be"),
                    List.of("shop/port", "666", "dislikes"),
                    List.of("limits/timeout", "soon", "limits.timeout"),
                    List.of("logging/level/root", "loud", "logging.level.root"));
            for (List<String> mistake : mistakes) {
                holdfast.put("bad/" + mistake.get(0), mistake.get(1));
                holdfast.put("bad/shop/routes/new", "1");
                IOException failed = assertThrows(IOException.class, () -> release("bad/", "--wait"));
                assertTrue(
                        (failed.getMessage() + status("bad/")).contains(mistake.get(2)),
                        failed.getMessage() + status("bad/"));
                assertEquals(80, context.getBean(Shop.class).getPort());
                assertEquals(Map.of(), context.getBean(Shop.class).getRoutes());
                assertNull(context.getEnvironment().getProperty("shop.routes.new"));
                holdfast.delete("bad/" + mistake.get(0));
            }
        }
    }

    @Test
    void anApplicationThatRunsAgainFollowsItsConfigAgain() throws Exception {
        holdfast.put("again/shop/port", "80");
        SpringApplication application = Application.with(Shop.Enabled.class).build();
        try (ConfigurableApplicationContext first = application.run("--spring.config.import=holdfast:again/")) {
            application.setEnvironment(first.getEnvironment());
        }
        try (ConfigurableApplicationContext second = application.run("--spring.config.import=holdfast:again/")) {
            holdfast.put("again/shop/port", "81");
            Eventually.await("the change", () -> second.getBean(Shop.class).getPort() == 81);
        }
    }

    @Test
    void aWithdrawalRemovesWhatItsReleaseHasAdded() throws Exception {
        holdfast.put("withdrawn/shop/port", "80");
        release("withdrawn/");
        try (ConfigurableApplicationContext context = start("withdrawn/", "--holdfast.config.released=true")) {
            Shop shop = context.getBean(Shop.class);
            holdfast.put("withdrawn/shop/routes/new", "1");
            release("withdrawn/", "--pause=1h");
            Eventually.await("the release", () -> shop.getRoutes().containsKey("new"));
            cli.run("config", "release", "abort", "withdrawn/");
            Eventually.await("the withdrawal", () -> shop.getRoutes().isEmpty());
        }
    }

    @Test
    void aFailedStartWithdrawsItsReleaseAndAnOrderlyEndDoesNot() throws Exception {
        holdfast.put("start/shop/port", "80");
        release("start/");
        holdfast.put("start/shop/port", "81");
        release("start/", "--step=canary=true", "--pause=1h");
        String[] canary = {"--holdfast.config.released=true", "--holdfast.config.labels.canary=true"};
        try (ConfigurableApplicationContext context = start("start/", canary)) {
            assertEquals(81, context.getBean(Shop.class).getPort());
        }
        cli.run("config", "release", "promote", "start/");

        holdfast.put("start/shop/port", "eighty");
        release("start/", "--step=canary=true", "--pause=1h");
        assertThrows(
                RuntimeException.class,
                () -> start("start/", canary[0], canary[1], "--spring.main.lazy-initialization=true"));
        Eventually.await(
                "the withdrawal",
                () -> cli.run("config", "release", "history", "start/").contains("withdr"));
        try (ConfigurableApplicationContext context = start("start/", canary)) {
            assertEquals(81, context.getBean(Shop.class).getPort());
        }
    }

    @Test
    void anApplicationThatIsNotReadyDoesNotPassARelease() throws Exception {
        holdfast.put("ready/shop/port", "80");
        release("ready/");
        try (ConfigurableApplicationContext context = start("ready/", "--holdfast.config.released=true")) {
            AvailabilityChangeEvent.publish(context, ReadinessState.REFUSING_TRAFFIC);
            holdfast.put("ready/shop/port", "81");
            release("ready/", "--pause=1s");
            Eventually.await("three failed checks", () -> status("ready/").matches(".*not healthy yet \\([3-9]x\\).*"));
            assertEquals("v1", cli.get("~/rollout?prefix=ready/").get("current").asText());
            AvailabilityChangeEvent.publish(context, ReadinessState.ACCEPTING_TRAFFIC);
            cli.run("config", "release", "status", "ready/", "--wait");
        }
    }

    @Test
    void twoHundredRefreshesLeaveNoThreadAndNoSocket() throws Exception {
        holdfast.put("many/shop/port", "0");
        try (Child child = new Child(server, Map.of(), Refreshing.class)) {
            child.expect("nothing is left");
        }
    }

    static final class Refreshing {
        public static void main(String[] arguments) throws Exception {
            ConfigurableApplicationContext context = start("many/");
            int threads = ResourcesTest.threads();
            long sockets = ResourcesTest.sockets();
            for (int port = 1; port <= 200; port++) {
                int expected = port;
                context.getBean(Holdfast.class).put("many/shop/port", Integer.toString(port));
                Eventually.await(
                        "the refresh", () -> context.getBean(Shop.class).getPort() == expected);
            }
            // The reports have a thread and a connection, which may not have existed before.
            Eventually.await(
                    "idle threads to end",
                    () -> ResourcesTest.threads() <= threads + 1 && ResourcesTest.sockets() <= sockets + 1);
            Child.emit("nothing is left");
        }
    }
}
