package holdfast

import (
	"syscall"
	"time"
	"unsafe"
)

// leaseClock reads CLOCK_BOOTTIME. Unlike Go's monotonic clock, it keeps running during a suspend.
func leaseClock() time.Duration {
	const clockBoottime = 7
	var now syscall.Timespec
	if _, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0); errno != 0 {
		panic("holdfast: cannot read CLOCK_BOOTTIME: " + errno.Error())
	}
	return time.Duration(now.Nano())
}
