package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.util.Set;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.context.ConfigurableApplicationContext;

/** An application that has Spring Cloud. */
@Tag("spring")
@ExtendWith(HoldfastExtension.class)
class SpringCloudTest {
    @RefreshScope
    static class Greeter {
        private final int times;

        Greeter(@Value("${times}") int times) {
            this.times = times;
        }

        int times() {
            return times;
        }
    }

    @Test
    void aBeanOfTheRefreshScopeIsCreatedAgainOrRejectsTheConfig(HoldfastServer server) throws Exception {
        server.client().put("scope/times", "1");
        try (ConfigurableApplicationContext context =
                Application.with(Greeter.class).run("--spring.config.import=holdfast:scope/")) {
            Greeter greeter = context.getBean(Greeter.class);
            server.client().put("scope/times", "2");
            Eventually.await("the new bean", () -> greeter.times() == 2);
            server.client().put("scope/times", "often");
            Eventually.await(
                    "the rejection",
                    () -> new Cli(server)
                            .get("~/rollout?prefix=scope/")
                            .toString()
                            .contains("often"));
            assertEquals(2, greeter.times());
        }
    }

    @Test
    void aRefreshOfSpringCloudKeepsTheConfigAndOpensNothing(HoldfastServer server) throws Exception {
        server.client().put("actuator/times", "1");
        try (ConfigurableApplicationContext context =
                Application.with(Greeter.class).run("--spring.config.import=holdfast:actuator/")) {
            Set<Thread> threads = receivers();
            assertEquals(Set.of(), context.getBean(ContextRefresher.class).refresh());
            assertEquals(1, context.getBean(Greeter.class).times());
            assertTrue(threads.containsAll(receivers()));
            server.client().put("actuator/times", "2");
            Eventually.await(
                    "a later change", () -> context.getBean(Greeter.class).times() == 2);
        }
    }

    private static Set<Thread> receivers() {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().startsWith("holdfast-config"))
                .collect(Collectors.toSet());
    }
}
