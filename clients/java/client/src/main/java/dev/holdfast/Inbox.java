package dev.holdfast;

import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** Passes the newest config from the thread that receives it to the one that applies it. */
final class Inbox {
    private Delivery newest;
    private Failure failure;
    /** Unlike the other, this stays until the follower works again. */
    private volatile Failure ofFollower;

    /** The config is built when it is taken, so that revisions which arrive together cost one merge. */
    record Delivery(Supplier<Config> config, boolean isProvisional) {}

    synchronized void put(Supplier<Config> config, boolean isProvisional) {
        followerWorks();
        newest = new Delivery(config, isProvisional);
        failure = null;
        notifyAll();
    }

    void followerWorks() {
        ofFollower = null;
    }

    void followerFails(Failure why) {
        ofFollower = why;
        fail(why);
    }

    Optional<Failure> followerFailure() {
        return Optional.ofNullable(ofFollower);
    }

    /** Records why no config is to be expected for now. */
    synchronized void fail(Failure why) {
        failure = why;
        notifyAll();
    }

    /** Returns the next config, or null at a time. It throws a failure once. */
    synchronized Delivery take(long until) throws InterruptedException {
        while (newest == null && failure == null && Clock.now() < until) {
            TimeUnit.NANOSECONDS.timedWait(this, until - Clock.now());
        }
        Delivery taken = newest;
        newest = null;
        if (taken == null && failure != null) {
            Failure thrown = failure;
            failure = null;
            throw thrown.toException();
        }
        return taken;
    }
}
