package dev.holdfast.junit;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** The one node of this JVM. It stops when its standard input closes, so it ends with the JVM even if that is killed. */
final class DevNode {
    private static final long START_TIMEOUT_SECONDS = 60;
    private static final int ERRORS_MAX = 8_192;

    private static String endpoint;
    /** Keeps the pipe to the node from being collected, which would close it. */
    private static Process process;

    private DevNode() {}

    static synchronized String endpoint() {
        if (endpoint == null) {
            String given = setting("HOLDFAST_TEST_ENDPOINT", "");
            String url = given.isEmpty() ? start() : given;
            endpoint = url.contains("://") ? url.replaceAll("/+$", "") : "http://" + url;
        }
        return endpoint;
    }

    private static String setting(String variable, String otherwise) {
        String value = System.getenv(variable);
        return value == null || value.isEmpty() ? otherwise : value;
    }

    private static String start() {
        String program = setting("HOLDFAST_BIN", "holdfast");
        ProcessBuilder builder = new ProcessBuilder(
                program, "dev", "--nodes", "1", "--base-port", "0", "--output", "json", "--stop-with-stdin");
        builder.environment().keySet().removeIf(name -> name.startsWith("HOLDFAST_"));
        try {
            process = builder.start();
        } catch (IOException e) {
            throw new IllegalStateException(
                    "cannot start " + program + ": put the holdfast program on the PATH, name it in HOLDFAST_BIN, "
                            + "or name a running node in HOLDFAST_TEST_ENDPOINT",
                    e);
        }
        Future<String> errors = inBackground(() -> {
            String start = new String(process.getErrorStream().readNBytes(ERRORS_MAX), StandardCharsets.UTF_8);
            process.getErrorStream().transferTo(OutputStream.nullOutputStream());
            return start;
        });
        try {
            String line = inBackground(process.inputReader()::readLine).get(START_TIMEOUT_SECONDS, TimeUnit.SECONDS);
            if (line == null) {
                throw new IllegalStateException(
                        program + " did not start: " + errors.get(START_TIMEOUT_SECONDS, TimeUnit.SECONDS));
            }
            return JsonValues.at(line, "/endpoint").get(0);
        } catch (InterruptedException
                | ExecutionException
                | TimeoutException
                | IOException
                | IndexOutOfBoundsException e) {
            process.destroy();
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            throw new IllegalStateException(program + " has not printed its endpoint", e);
        }
    }

    private static Future<String> inBackground(Callable<String> read) {
        FutureTask<String> task = new FutureTask<>(read);
        Thread thread = new Thread(task, "holdfast-junit");
        thread.setDaemon(true);
        thread.start();
        return task;
    }
}
