//go:build unix

package serve

import (
	"os"
	"os/signal"
	"syscall"
)

// notifyBundleSignal sends the signal that asks for a debug bundle to c.
func notifyBundleSignal(c chan<- os.Signal) { signal.Notify(c, syscall.SIGUSR1) }
