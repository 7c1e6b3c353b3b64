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
func (s Subject) runLifecycle(t T, name string) []drivers.Kind {
	ctx := t.Context()
	c := s.call(name, "")
	spec := s.Spec("h")
	finished := false
	defer func() {
		if !finished {
			s.destroyAtEnd(t, c)
		}
	}()

	repeat := func(what string, call func() error) {
		err := call()
		if err != nil && !drivers.IsFinal(err) {
			err = call()
		}

		if err != nil {
			t.Fatalf("%s: %s: %v", name, what, err)
		}
	}

	objects := func() (kinds []drivers.Kind) {
		repeat("discover", func() (err error) {
			kinds, err = s.objectsOf(ctx, c)
			return err
		})

		return kinds
	}

	repeat("check", func() error { return s.check(ctx, &c, spec) })
	repeat("create", func() error {
		m, err := Create(ctx, s.Driver, c, spec)
		if err == nil {
			c.Handle = m.Handle
		}

		return err
	})

	s.waitForState(t, name, c.Handle, drivers.Running)
	if cleaner, ok := s.Driver.(drivers.Cleaner); ok {
		repeat("clean up", func() error { return cleaner.CleanUp(ctx, c) })
	}

	kinds := objects()
	if i := slices.Index(kinds, drivers.KindMachine); !s.Keeps &&
		(i < 0 || slices.Contains(kinds[i+1:], drivers.KindMachine)) {
		t.Errorf("%s: want exactly one machine, got %v", name, kinds)
	}

	repeat("destroy", func() error { return s.Driver.Destroy(ctx, c) })
	if left := objects(); len(left) > 0 {
		t.Errorf("%s: destroy left %v", name, left)
	}

	finished = true
	return kinds
}

// check sets the handle of c, if the driver knows it beforehand.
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
