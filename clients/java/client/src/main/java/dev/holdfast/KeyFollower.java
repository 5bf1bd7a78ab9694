package dev.holdfast;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;

/** Follows the keys of some prefixes with a watch. The keys arrive whether or not its reports do, so their errors are ignored. */
final class KeyFollower implements Follower {
    /** Changes that follow each other this closely share a report. */
    private static final long REPORT_DELAY = 50 * Clock.MILLISECOND;

    private final Transport transport;
    private final Namespace namespace;
    private final List<String> prefixes;
    private final Reporter reporter;
    private final Inbox inbox;

    private final Map<String, Item> items = new HashMap<>();
    private long revision;
    private WatchStream stream;
    private Future<?> nextReport;
    private Call report;
    private boolean isStopped;

    KeyFollower(Transport transport, Namespace namespace, List<String> prefixes, Reporter reporter, Inbox inbox) {
        this.transport = transport;
        this.namespace = namespace;
        this.prefixes = prefixes;
        this.reporter = reporter;
        this.inbox = inbox;
    }

    @Override
    public void follow() throws InterruptedException {
        WatchStream started = new WatchStream(transport, namespace, "prefix", prefixes, null);
        synchronized (this) {
            stream = started;
        }
        started.run(this::receive);
    }

    private void receive(WatchEvent event) {
        synchronized (this) {
            if (event.isInitial()) {
                items.clear();
            }
            for (Change change : event.changes()) {
                items.compute(change.key(), (key, old) -> change.item().orElse(null));
            }
            revision = event.revision();
            reporter.received(revision);
            if (nextReport == null) {
                reportAt(Clock.now() + REPORT_DELAY);
            }
        }
        inbox.put(this::current, false);
    }

    private Config current() {
        long at;
        List<Item> copy;
        synchronized (this) {
            at = revision;
            copy = List.copyOf(items.values());
        }
        return new Config(at, null, prefixes, copy);
    }

    private synchronized void reportAt(long time) {
        if (nextReport != null) {
            nextReport.cancel(false);
        }
        if (!isStopped) {
            nextReport = transport.threads().at(time, this::sendReport);
        }
    }

    private synchronized void sendReport() {
        if (isStopped) {
            return;
        }
        if (report != null) {
            report.cancel(Failure.of(Failure.CLOSED, "a newer report is due"));
        }
        reportAt(Clock.now() + Reporter.PERIOD);
        reporter.nextChange()
                .thenRunAsync(
                        () -> reportAt(Clock.now() + REPORT_DELAY),
                        transport.threads().timer());
        report = transport.start(reporter.report(true, 0));
    }

    @Override
    public synchronized void stop() {
        isStopped = true;
        reportAt(Clock.NEVER);
        if (report != null) {
            report.cancel(Failure.closed());
        }
        if (stream != null) {
            stream.hangUp();
        }
    }
}
