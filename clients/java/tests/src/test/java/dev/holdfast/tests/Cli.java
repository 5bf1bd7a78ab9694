package dev.holdfast.tests;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import dev.holdfast.junit.HoldfastServer;
import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;
import java.util.stream.Stream;

/** Runs the holdfast program, and reads the REST API, in the namespace of a test. */
record Cli(HoldfastServer server) {
    static String program() {
        return System.getenv().getOrDefault("HOLDFAST_BIN", "holdfast");
    }

    static String execute(ProcessBuilder command) throws IOException, InterruptedException {
        Process process = command.redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.waitFor() != 0) {
            throw new IOException(command.command() + ": " + output);
        }
        return output;
    }

    String run(String... arguments) throws IOException, InterruptedException {
        ProcessBuilder command = new ProcessBuilder(
                Stream.concat(Stream.of(program()), Arrays.stream(arguments)).toList());
        command.environment()
                .putAll(Map.of("HOLDFAST_ENDPOINT", server.endpoint(), "HOLDFAST_NAMESPACE", server.namespace()));
        return execute(command);
    }

    /** Reads a path below {@code /v1/}, in which {@code ~} stands for the namespace. */
    JsonNode get(String path) throws IOException {
        URI url = URI.create(server.endpoint() + "/v1/" + path.replace("~", "namespaces/" + server.namespace()));
        HttpURLConnection connection = (HttpURLConnection) url.toURL().openConnection(java.net.Proxy.NO_PROXY);
        connection.setRequestProperty("Accept", "application/json");
        try (InputStream input = connection.getInputStream()) {
            return new ObjectMapper().readTree(input);
        } finally {
            connection.disconnect();
        }
    }

    int holders(String lock) throws IOException {
        return get("~/locks/" + lock).get("holders").size();
    }

    int waiters(String lock) throws IOException {
        return get("~/locks/" + lock).get("queue").size();
    }
}
