package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.holdfast.junit.HoldfastServer;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Another JVM with this class path. Its program prints events as lines that start with {@link #MARK}. */
final class Child implements AutoCloseable {
    static final String MARK = "event: ";

    private final Process process;
    private final BlockingQueue<String> events = new LinkedBlockingQueue<>();
    private final StringBuffer output = new StringBuffer();

    Child(HoldfastServer server, Map<String, String> variables, Class<?> program, String... options)
            throws IOException {
        List<String> command = new ArrayList<>(
                List.of(Path.of(System.getProperty("java.home"), "bin", "java").toString()));
        command.addAll(List.of(
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-XX:-UsePerfData",
                "-cp",
                System.getProperty("java.class.path")));
        command.addAll(List.of(options));
        command.add(program.getName());
        ProcessBuilder builder = new ProcessBuilder(command).redirectErrorStream(true);
        builder.environment()
                .putAll(Map.of("HOLDFAST_ENDPOINT", server.endpoint(), "HOLDFAST_NAMESPACE", server.namespace()));
        builder.environment().putAll(variables);
        process = builder.start();
        Eventually.inThread(this::read);
    }

    /** Is for the child's program. */
    static void emit(Object event) {
        System.out.println(MARK + event);
    }

    /** Is for the child's program. It ends that if the test has ended. */
    static String readLine() throws IOException {
        StringBuilder line = new StringBuilder();
        for (int unit = System.in.read(); unit != '\n'; unit = System.in.read()) {
            if (unit < 0) {
                Runtime.getRuntime().halt(1);
            }
            line.append((char) unit);
        }
        return line.toString();
    }

    private Void read() {
        try {
            process.inputReader().lines().forEach(line -> {
                output.append(line).append('\n');
                if (line.startsWith(MARK)) {
                    events.add(line.substring(MARK.length()));
                }
            });
        } finally {
            events.add("exited");
        }
        return null;
    }

    String next() throws InterruptedException {
        return events.poll(Eventually.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
    }

    void expect(String event) throws InterruptedException {
        assertEquals(event, next(), output::toString);
    }

    String output() {
        return output.toString();
    }

    void send(String line) throws IOException {
        process.getOutputStream().write((line + "\n").getBytes(StandardCharsets.UTF_8));
        process.getOutputStream().flush();
    }

    void signal(String name) throws IOException, InterruptedException {
        Cli.execute(new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid()));
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
    }
}
