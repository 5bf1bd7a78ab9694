package dev.holdfast;

import java.io.File;
import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/** The settings of a client, after its variables and its pod directory have been read (C17). What is not set is null. */
final class Settings {
    static final String ENDPOINT = "HOLDFAST_ENDPOINT";
    static final String NAMESPACE = "HOLDFAST_NAMESPACE";
    static final String TOKEN = "HOLDFAST_TOKEN";
    static final String TOKEN_FILE = "HOLDFAST_TOKEN_FILE";
    static final String CA_FILE = "HOLDFAST_CA_FILE";
    static final String CERT_FILE = "HOLDFAST_CERT_FILE";
    static final String KEY_FILE = "HOLDFAST_KEY_FILE";
    static final String SERVER_NAME = "HOLDFAST_TLS_SERVER_NAME";
    static final String CLIENT_NAME = "HOLDFAST_CLIENT_NAME";

    private static final Path DEFAULT_POD_DIR = Path.of("/var/run/secrets/holdfast.dev");
    private static final int NAME_BYTES_MAX = 250;

    private final UnaryOperator<String> variables;
    private final Path podDir;

    Settings(UnaryOperator<String> variables, boolean readsPodDir) {
        this.variables = variables;
        Path named = file("HOLDFAST_POD_DIR");
        boolean isMounted = readsPodDir && Files.exists(DEFAULT_POD_DIR.resolve("endpoint"));
        podDir = named == null && isMounted ? DEFAULT_POD_DIR : named;
    }

    List<Endpoint> endpoints() {
        Endpoint ofPod = podEndpoint();
        String list = variable(ENDPOINT);
        if (list == null && ofPod == null) {
            throw new IllegalArgumentException(
                    "no endpoint: set " + ENDPOINT + ", or mount the cluster's volume at " + DEFAULT_POD_DIR);
        }
        boolean hasToken = tokenFile() != null || variable(TOKEN) != null;
        boolean usesTls = hasToken || caFile() != null || certFile() != null || serverName() != null;
        return list == null
                ? List.of(ofPod)
                : Arrays.stream(list.split(",", -1))
                        .map(text -> Endpoint.parse(text, usesTls))
                        .toList();
    }

    String namespace() {
        if (variable(NAMESPACE) != null) {
            return variable(NAMESPACE);
        }
        return podFile("namespace") == null ? "default" : podEntry("namespace");
    }

    Path caFile() {
        return file(CA_FILE) == null ? podFile("ca.crt") : file(CA_FILE);
    }

    Path certFile() {
        if (file(CERT_FILE) == null && file(KEY_FILE) != null) {
            throw new IllegalArgumentException("a key file is set without a certificate file");
        }
        return file(CERT_FILE);
    }

    Path keyFile() {
        return file(KEY_FILE) == null ? certFile() : file(KEY_FILE);
    }

    String serverName() {
        return variable(SERVER_NAME);
    }

    /** Returns whether a later attempt may have another credential. */
    boolean hasCredentialFile() {
        return tokenFile() != null || certFile() != null;
    }

    /** Returns the bearer token for each endpoint, or null for one that gets none. */
    Function<Endpoint, String> tokens() {
        Path file = tokenFile();
        if (file == null) {
            String token = fixedToken();
            return endpoint -> token;
        }
        Supplier<String> token =
                TextFiles.follow("token file", List.of(file), texts -> TextFiles.firstEntry(texts.get(0)));
        Endpoint onlyTo = file(TOKEN_FILE) == null ? podEndpoint() : null;
        boolean isOfPod = isSameFile(file, podFile("token")) || isSameFile(file, DEFAULT_POD_DIR.resolve("token"));
        return endpoint ->
                onlyTo != null && !onlyTo.equals(endpoint) || isOfPod && !endpoint.isSecure() ? null : token.get();
    }

    String clientName() {
        String name = variable(CLIENT_NAME);
        return Names.shortened(name == null ? hostName() + ":" + programName() : name, NAME_BYTES_MAX);
    }

    /** The variable is often a whole file, from a Secret. */
    private String fixedToken() {
        try {
            return variable(TOKEN) == null ? null : TextFiles.firstEntry(variable(TOKEN));
        } catch (IOException e) {
            throw new IllegalArgumentException("cannot use the token: " + e.getMessage(), e);
        }
    }

    private Path tokenFile() {
        boolean hasCredential = file(TOKEN_FILE) != null || variable(TOKEN) != null || certFile() != null;
        return hasCredential ? file(TOKEN_FILE) : podFile("token");
    }

    /** An empty variable counts as unset. */
    private String variable(String name) {
        String value = variables.apply(name);
        return value == null || value.isBlank() ? null : value.strip();
    }

    private Path file(String name) {
        return variable(name) == null ? null : Path.of(variable(name));
    }

    private Path podFile(String name) {
        return podDir == null || Files.notExists(podDir.resolve(name)) ? null : podDir.resolve(name);
    }

    private String podEntry(String name) {
        return TextFiles.follow(
                        "pod directory's file",
                        List.of(podDir.resolve(name)),
                        texts -> TextFiles.firstEntry(texts.get(0)))
                .get();
    }

    private Endpoint podEndpoint() {
        Endpoint endpoint = podDir == null ? null : Endpoint.parse(podEntry("endpoint"), true);
        if (endpoint != null && !endpoint.isSecure()) {
            throw new IllegalArgumentException(podDir.resolve("endpoint") + " must have https://host:port");
        }
        return endpoint;
    }

    private static boolean isSameFile(Path file, Path other) {
        try {
            return other != null && Files.isSameFile(file, other);
        } catch (IOException missing) {
            return false;
        }
    }

    /** The JDK's way is the last resort, because it waits for a DNS lookup. */
    private static String hostName() {
        try {
            Path ofKernel = Path.of("/proc/sys/kernel/hostname");
            return Files.exists(ofKernel)
                    ? TextFiles.read(ofKernel).strip()
                    : InetAddress.getLocalHost().getHostName();
        } catch (IOException e) {
            return "unknown";
        }
    }

    private static String programName() {
        String classPath = System.getProperty("java.class.path", "");
        return classPath.endsWith(".jar") && !classPath.contains(File.pathSeparator)
                ? new File(classPath).getName()
                : "java";
    }
}
