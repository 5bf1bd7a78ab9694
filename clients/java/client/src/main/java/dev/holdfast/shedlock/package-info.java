/** A lock provider for ShedLock. It needs {@code shedlock-core} on the class path. */
package dev.holdfast.shedlock;
