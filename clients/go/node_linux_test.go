package holdfast

import (
	"os/exec"
	"syscall"
)

// dieWithParent stops the node even if a test panics.
func dieWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
