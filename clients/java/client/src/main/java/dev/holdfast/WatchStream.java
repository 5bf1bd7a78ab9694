package dev.holdfast;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Follows the changes of some keys across connections, in order and without gaps or duplicates (C18). */
final class WatchStream {
    private static final Pattern POSITION = Pattern.compile("([^-\\s]+)-(\\d{1,18})");

    private final Transport transport;
    private final Namespace namespace;
    private final String parameter;
    private final List<String> subjects;

    /** The id of the last event, or null before the initial state. */
    private String position;

    private boolean isEstablished;
    private int failures;
    /** The time of the first 401 since the last event. */
    private long deniedAt = Clock.NEVER;
    /** The parts of the initial state that this connection has received. */
    private final List<Change> state = new ArrayList<>();

    private volatile Connection connection;

    /** Receives the events. */
    interface Receiver {
        void receive(WatchEvent event) throws InterruptedException;
    }

    WatchStream(Transport transport, Namespace namespace, String parameter, List<String> subjects, String position) {
        if (position != null && !POSITION.matcher(position).matches()) {
            throw new IllegalArgumentException("\"" + position + "\" is not the position of an event");
        }
        this.transport = transport;
        this.namespace = namespace;
        this.parameter = parameter;
        this.subjects = subjects;
        this.position = position;
        // This checks the names in the caller's thread.
        request();
    }

    /** Ends a read. The thread that runs the stream must have been interrupted before. */
    void hangUp() {
        Connection open = connection;
        if (open != null) {
            open.close();
        }
    }

    /** Delivers events until the thread is interrupted, or until an error that no other connection can mend. */
    void run(Receiver receiver) throws InterruptedException {
        long startedAt = Clock.now();
        while (true) {
            Outcome outcome = transport.start(request()).await();
            Failure failure = outcome.failure();
            if (failure == null) {
                failure = read(outcome.response(), receiver);
                transport.leave(outcome.response().route());
                if (!isEstablished && Clock.now() - startedAt > transport.timeout()) {
                    throw failure.toException();
                }
            } else if (!isEstablished || !mayRecoverFrom(failure)) {
                throw failure.toException();
            }
            TimeUnit.NANOSECONDS.sleep(Call.backoff(failures));
            failures++;
        }
    }

    private boolean mayRecoverFrom(Failure failure) {
        if (failure.is(Failure.UNAUTHENTICATED) && transport.hasCredentialFile()) {
            deniedAt = Math.min(deniedAt, Clock.now());
            transport.leave(transport.preferred());
            return Clock.now() - deniedAt < transport.timeout();
        }
        return failure.isTransient() || failure.kind() == Failure.Kind.MISCONFIGURED;
    }

    private Request request() {
        Request request = new Request("GET", namespace.path("watch"))
                .header("Accept", "text/event-stream")
                .hedged(Request.READ_HEDGE);
        request.isStream = true;
        if ("key".equals(parameter) || !subjects.contains("")) {
            subjects.forEach(subject -> request.query(parameter, subject));
        }
        return position == null ? request.query("initial", "state") : request.header("Last-Event-ID", position);
    }

    /** Delivers the events of one connection, and returns why another one is needed. */
    private Failure read(Response response, Receiver receiver) throws InterruptedException {
        if (response.stream() == null) {
            throw Failure.invalidResponse("the response is not an event stream").toException();
        }
        connection = response.stream();
        state.clear();
        try {
            EventReader reader = new EventReader(response, transport.threads());
            while (!Thread.interrupted()) {
                EventReader.Frame frame = reader.next();
                if (transport.replaced().contains(response.clusterId())) {
                    return Failure.noResponse("the cluster of the watch has been replaced", null);
                }
                if ("error".equals(frame.event())) {
                    return ended(frame.data());
                }
                transport.noteContact();
                handle(frame, receiver);
            }
            throw new InterruptedException();
        } catch (IOException e) {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            return Failure.noResponse(response.route().endpoint() + ": the stream was interrupted", e);
        } finally {
            connection.close();
        }
    }

    /** After a credential has expired, the next connection may have a new one. */
    private static Failure ended(Json problem) {
        Failure failure = Failure.ofProblem(problem).with(Applied.NO);
        if (!failure.isTransient() && !failure.is(Failure.UNAUTHENTICATED)) {
            throw failure.toException();
        }
        return failure;
    }

    private void handle(EventReader.Frame frame, Receiver receiver) throws InterruptedException {
        boolean isInitial = "state".equals(frame.event());
        if (!isInitial && !"change".equals(frame.event()) && !"progress".equals(frame.event())) {
            return;
        }
        if (isInitial != (position == null) || !frame.data().exists()) {
            throw Failure.invalidResponse("a " + frame.event() + " event is out of order, or is not JSON")
                    .toException();
        }
        frame.data().get("items").list().stream()
                .map(Item::of)
                .forEach(item -> state.add(new Change(item.key(), item)));
        if (isInitial && frame.data().get("more").isTrue()) {
            return;
        }
        long revision = newRevision(frame);
        isEstablished = true;
        failures = 0;
        deniedAt = Clock.NEVER;
        if (revision < 0) {
            return;
        }
        position = frame.id();
        WatchEvent event = new WatchEvent(revision, position, isInitial, isInitial ? state : changes(frame.data()));
        state.clear();
        if (isInitial || !event.changes().isEmpty()) {
            receiver.receive(event);
        }
    }

    /** Returns the revision of an event, or -1 if the watch is past it. Restoring a backup starts a new history. */
    private long newRevision(EventReader.Frame frame) {
        Matcher id = POSITION.matcher(frame.id());
        if (!id.matches()) {
            throw Failure.invalidResponse("a " + frame.event() + " event has the id \"" + frame.id() + "\"")
                    .toException();
        }
        long revision = Long.parseLong(id.group(2));
        Matcher last = POSITION.matcher(Objects.requireNonNullElse(position, ""));
        if (!last.matches()) {
            return revision;
        }
        if (!last.group(1).equals(id.group(1))) {
            throw Failure.rejection("history-changed", "the event " + frame.id() + " cannot follow " + position)
                    .toException();
        }
        return revision > Long.parseLong(last.group(2)) ? revision : -1;
    }

    private static List<Change> changes(Json data) {
        List<Change> changes = new ArrayList<>();
        for (Json change : data.get("changes").list()) {
            String operation = change.get("op").text();
            if (Set.of("put", "delete", "expire").contains(operation)) {
                changes.add(new Change(change.get("key").text(), "put".equals(operation) ? Item.of(change) : null));
            }
        }
        return changes;
    }
}
