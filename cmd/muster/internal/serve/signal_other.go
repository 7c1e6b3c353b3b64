//go:build !unix

package serve

import "os"

// notifyBundleSignal does nothing: this system has no SIGUSR1.
func notifyBundleSignal(chan<- os.Signal) {}
