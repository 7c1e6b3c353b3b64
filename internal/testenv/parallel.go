package testenv

import (
	"flag"
	"net/http"
	"runtime"
	"strconv"
	"testing"
)

// Parallel prepares a test binary for parallel tests. Call it from TestMain. It lets at least n tests run concurrently,
// because tests that wait for timers and disks leave the processors idle. It keeps the default limit with -short, which
// only the race detector uses, and never overrides -parallel.
func Parallel(n int) {
	// httptest.Server.Close closes the idle connections of the default transport, which can break a request of another
	// test.
	http.DefaultTransport = struct{ http.RoundTripper }{http.DefaultTransport}

	flag.Parse()
	isSet := false
	flag.Visit(func(f *flag.Flag) { isSet = isSet || f.Name == "test.parallel" })
	if !isSet && !testing.Short() {
		_ = flag.Set("test.parallel", strconv.Itoa(max(n, runtime.GOMAXPROCS(0)))) // package testing defines it
	}
}
