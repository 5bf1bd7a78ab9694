/** Runs JUnit tests against a real Holdfast node. Start with {@link dev.holdfast.junit.HoldfastExtension}. */
package dev.holdfast.junit;
