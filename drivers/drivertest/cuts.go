package drivertest

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/drivers"
)

// Create calls the driver's Create until it fails, the machine is no longer Preparing, or its installer runs.
func Create(ctx context.Context, d drivers.Driver, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	for range 100 {
		m, err := d.Create(ctx, c, s)
		if err != nil || m.State != drivers.Preparing || m.Step == drivers.StepInstall {
			return m, err
		}

		c.Handle = m.Handle
	}

	return drivers.Machine{}, errors.New("the machine is still being prepared after 100 calls")
}

// cuts checks that a driver recovers from a lost connection at any point. It creates and destroys a machine repeatedly,
// cutting the connection one message later each time, and expects the same objects as without a cut.
func (s Subject) cuts(t T) {
	want := s.runLifecycle(t, "uncut")
	for n := 1; !t.Failed(); n++ {
		happened := s.Cut(n)
		if got := s.runLifecycle(t, fmt.Sprint("cut-after-", n)); !slices.Equal(got, want) {
			t.Errorf("a cut after message %d left the objects %v, want %v", n, got, want)
		}

		if !happened() {
			if n == 1 {
				t.Errorf("no connection was cut")
			}

			t.Logf("cut after each of %d messages", n-1)
			return
		}
	}
}

// runLifecycle takes one machine through Check, Create, CleanUp and Destroy, and checks that nothing is left on the
// platform. It returns the kinds of the objects that the machine had while it existed. A call that fails with a
// temporary error is repeated once, because the connection may have been cut.
//
// name determines the machine's key, so each run uses a new machine.
func (s Subject) runLifecycle(t T, name string) []drivers.Kind {
	ctx := t.Context()
	machineCall := s.call(name, "")
	spec := s.Spec("h")
	finished := false

	// If the check fails midway, do not leave the machine on the platform.
	defer func() {
		if !finished {
			s.destroyAtEnd(t, machineCall)
		}
	}()

	retryOnce := func(what string, call func() error) {
		err := call()
		if err != nil && !drivers.IsFinal(err) {
			err = call()
		}

		if err != nil {
			t.Fatalf("%s: %s: %v", name, what, err)
		}
	}

	objects := func() (kinds []drivers.Kind) {
		retryOnce("discover", func() (err error) {
			kinds, err = s.objectsOf(ctx, machineCall)
			return err
		})

		return kinds
	}

	retryOnce("check", func() error { return s.check(ctx, &machineCall, spec) })
	retryOnce("create", func() error {
		m, err := Create(ctx, s.Driver, machineCall, spec)
		if err == nil {
			machineCall.Handle = m.Handle
		}

		return err
	})

	s.waitForState(t, name, machineCall.Handle, drivers.Running)
	if cleaner, ok := s.Driver.(drivers.Cleaner); ok {
		retryOnce("clean up", func() error { return cleaner.CleanUp(ctx, machineCall) })
	}

	kinds := objects()

	// A driver with Keeps does not create machines, so it has no objects to count.
	if i := slices.Index(kinds, drivers.KindMachine); !s.Keeps &&
		(i < 0 || slices.Contains(kinds[i+1:], drivers.KindMachine)) {
		t.Errorf("%s: want exactly one machine, got %v", name, kinds)
	}

	retryOnce("destroy", func() error { return s.Driver.Destroy(ctx, machineCall) })
	if left := objects(); len(left) > 0 {
		t.Errorf("%s: destroy left %v", name, left)
	}

	finished = true
	return kinds
}

// check runs the driver's Check, if it has one, and stores the returned handle in c. It converts a finding to an error,
// which is final unless all findings are temporary.
func (s Subject) check(ctx context.Context, c *drivers.Call, spec drivers.Spec) (err error) {
	checker, ok := s.Driver.(drivers.Checker)
	if !ok {
		return nil
	}

	var findings []drivers.Finding
	c.Handle, findings = checker.Check(ctx, *c, spec)
	for _, f := range findings {
		err = errors.New(f.String())
		if !f.Temporary {
			return drivers.Final(err)
		}
	}

	return err
}

// objectsOf returns the sorted kinds of the objects that the call's machine has on the platform.
func (s Subject) objectsOf(ctx context.Context, c drivers.Call) (kinds []drivers.Kind, err error) {
	discoverer, ok := s.Driver.(drivers.Discoverer)
	if s.Keeps { // it creates no objects
		return nil, nil
	}

	if !ok {
		return nil, errors.New("a subject with Cut must be a Discoverer")
	}

	all, err := discoverer.Discover(ctx, c)
	for _, f := range all {
		if f.Key == c.Key {
			kinds = append(kinds, f.Kind)
		}
	}

	slices.Sort(kinds)
	return kinds, err
}
