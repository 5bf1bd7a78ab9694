/** Scheduler locks, a lock registry, leadership and config for Spring Boot. */
package dev.holdfast.spring;
