package dev.holdfast;

/** Receives the configs of a consumer in the background. */
interface Follower {
    /** Follows until the thread is interrupted, or until a call fails. It is called again after a failure. */
    void follow() throws InterruptedException;

    /** Ends what an interrupt does not end. */
    void stop();
}
