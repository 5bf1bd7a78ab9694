package dev.holdfast;

/** A won election. Closing it resigns. */
public final class Leadership extends LockHandle {
    Leadership(Claim claim) {
        super(claim);
    }

    /**
     * Sets a value, such as the leader's address, that is removed when the leadership ends.
     *
     * @throws StaleTokenException if it has ended
     */
    public void publish(String value) {
        LockName election = claim.target.first();
        Request request = new Request("PUT", election.namespace().path("elections", election.name(), "value"))
                .body(Names.utf8(value));
        locks.transport().send(WriteOptions.defaults().guard(guard()).applyTo(request));
    }
}
