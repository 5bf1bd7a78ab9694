package dev.holdfast;

import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Future;

/** Reads the server-sent events of one connection, and closes it if it is silent for too long. */
final class EventReader {
    /** A healthy node sends an event every second. */
    private static final long SILENCE_MAX = 2_500 * Clock.MILLISECOND;

    private final Connection connection;
    private final InputStream input;
    private final Threads threads;
    private volatile long heardAt;
    private Future<?> alarm;

    record Frame(String event, String id, Json data) {}

    EventReader(Response response, Threads threads) throws IOException {
        this.threads = threads;
        connection = response.stream();
        input = new BufferedInputStream(response.head().getEntity().getContent());
    }

    Frame next() throws IOException {
        heardAt = Clock.now();
        setAlarm(true);
        try {
            return readFrame();
        } finally {
            setAlarm(false);
        }
    }

    private synchronized void setAlarm(boolean isOn) {
        if (alarm != null) {
            alarm.cancel(false);
        }
        alarm = isOn ? threads.at(heardAt + SILENCE_MAX, this::checkSilence) : null;
    }

    private synchronized void checkSilence() {
        if (Clock.now() - heardAt < SILENCE_MAX) {
            setAlarm(alarm != null);
        } else if (alarm != null) {
            connection.close();
        }
    }

    private Frame readFrame() throws IOException {
        Map<String, String> fields = new HashMap<>();
        while (true) {
            String line = readLine(
                    Attempt.RESPONSE_BYTES_MAX - fields.getOrDefault("data", "").length());
            if (line.isEmpty() && fields.containsKey("data")) {
                Json data = Json.parse(fields.get("data").getBytes(StandardCharsets.UTF_8));
                return new Frame(fields.getOrDefault("event", ""), fields.getOrDefault("id", ""), data);
            }
            String[] parts = line.split(": ?", 2);
            if (line.isEmpty()) {
                fields.clear();
            } else if (parts.length == 2) {
                fields.merge(
                        parts[0],
                        parts[1],
                        (earlier, later) -> "data".equals(parts[0]) ? earlier + "\n" + later : later);
            }
        }
    }

    /** A comment is no sign of life, because a proxy can send one for a dead node. */
    private String readLine(int bytesMax) throws IOException {
        ByteArrayOutputStream line = new ByteArrayOutputStream();
        boolean isComment = false;
        for (int unit = input.read(); unit != '\n'; unit = input.read()) {
            if (unit < 0) {
                throw new EOFException("the stream has ended");
            }
            if (line.size() > bytesMax) {
                throw Failure.invalidResponse("an event is too large").toException();
            }
            isComment |= line.size() == 0 && unit == ':';
            if (unit != '\r') {
                if (!isComment && line.size() % 1024 == 0) {
                    heardAt = Clock.now();
                }
                line.write(unit);
            }
        }
        return line.toString(StandardCharsets.UTF_8);
    }
}
