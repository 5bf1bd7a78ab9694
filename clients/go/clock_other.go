//go:build !linux

package holdfast

import (
	"sync"
	"time"
)

var (
	clockMutex        sync.Mutex
	clockOrigin       = time.Now()
	lastSkew, skipped time.Duration
)

// leaseClock reads the monotonic clock, which may stop during a suspend, and adds every forward jump of the
// wall clock. Setting the wall clock can therefore end a lease early, but never extends it.
func leaseClock() time.Duration {
	clockMutex.Lock()
	defer clockMutex.Unlock()
	now := time.Now()
	monotonic := now.Sub(clockOrigin)
	skew := now.Round(0).Sub(clockOrigin) - monotonic
	if jump := skew - lastSkew; jump > leaseMargin {
		skipped += jump
	}
	lastSkew = skew
	return monotonic + skipped
}
