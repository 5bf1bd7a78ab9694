package dev.holdfast;

/** Whether a call that has failed took effect. */
public enum Applied {
    /** It had no effect. */
    NO,
    /** It took effect. */
    YES,
    /** It may have taken effect, or may still do so. */
    UNKNOWN
}
