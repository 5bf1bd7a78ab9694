package org.apache.curator.test;

import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Takes the place of Curator's class of this name, which embeds ZooKeeper. It runs one node of the
 * program in the variable HOLDFAST_BIN.
 */
public final class TestingServer implements Closeable {
    private static final Pattern API_PORT = Pattern.compile("\"endpoint\":\"http://[^:]+:(\\d+)");

    private final int port;
    private final Path directory;
    private Process node;
    private boolean isClosed;

    public TestingServer() throws IOException {
        this(-1, null, true);
    }

    public TestingServer(int port) throws IOException {
        this(port, null, true);
    }

    public TestingServer(int port, boolean start) throws IOException {
        this(port, null, start);
    }

    public TestingServer(int port, File directory) throws IOException {
        this(port, directory, true);
    }

    private TestingServer(int port, File directory, boolean start) throws IOException {
        this.port = port > 0 ? port : InstanceSpec.getRandomPort();
        this.directory = directory == null ? Files.createTempDirectory("node") : directory.toPath();
        if (start) {
            start();
        }
    }

    public int getPort() {
        return port;
    }

    public File getTempDirectory() {
        return directory.toFile();
    }

    public String getConnectString() {
        return "127.0.0.1:" + port;
    }

    /** Returns once the node serves. */
    public synchronized void start() throws IOException {
        if (isClosed) {
            throw new IllegalStateException("the server is closed");
        }
        if (node != null) {
            return;
        }
        // A member keeps its addresses, so a restart needs the ports of the first start.
        Path portFile = Files.createDirectories(directory).resolve("base-port");
        String basePort = Files.exists(portFile) ? Files.readString(portFile) : "0";
        node = new ProcessBuilder(
                        System.getenv("HOLDFAST_BIN"),
                        "dev",
                        "--nodes=1",
                        "--stop-with-stdin",
                        "--output=json",
                        "--base-port=" + basePort,
                        "--zookeeper=" + port,
                        "--data-dir=" + directory.resolve("data"))
                .redirectError(Redirect.appendTo(directory.resolve("log").toFile()))
                .start();
        Matcher ready = API_PORT.matcher(String.valueOf(node.inputReader().readLine()));
        if (!ready.find()) {
            stop();
            throw new IOException("the node did not start: " + Files.readString(directory.resolve("log")));
        }
        Files.writeString(portFile, ready.group(1));
    }

    public synchronized void stop() {
        if (node != null) {
            node.destroyForcibly().onExit().join();
            node = null;
        }
    }

    public synchronized void restart() throws IOException {
        stop();
        start();
    }

    @Override
    public synchronized void close() throws IOException {
        stop();
        isClosed = true;
        if (Files.exists(directory)) {
            try (Stream<Path> files = Files.walk(directory)) {
                files.sorted(Comparator.reverseOrder()).map(Path::toFile).forEach(File::delete);
            }
        }
    }
}
