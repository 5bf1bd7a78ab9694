/**
 * A client for Holdfast, a distributed lock and config service. Start with {@link dev.holdfast.Holdfast}.
 *
 * <p>All classes are safe for concurrent use. Later versions may add constants to the enums, and subclasses to
 * {@link dev.holdfast.HoldfastException}.
 */
package dev.holdfast;
