// Package drivertest is the conformance test suite for drivers. It checks what provisioning relies on: that calls are
// idempotent, that a destroyed machine stays destroyed, and that each power action leads to the expected state.
package drivertest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/sleep"
)

// Subject is a driver under test, together with what it needs to create machines.
type Subject struct {
	Driver drivers.Driver
	// Spec returns the specification of the machine for a host.
	Spec func(host string) drivers.Spec
	// Call adds driver-specific values to a call, such as the platform's settings. It may be nil.
	Call func(c drivers.Call) drivers.Call
	// Timeout is how long a machine may take to reach a state; 0 means a minute.
	Timeout time.Duration
	// Keeps is true if machines still exist after Destroy, because the driver does not own them.
	Keeps bool
	// Forgets says that the platform keeps no trace of a destroyed machine, so the driver cannot refuse a late creation.
	Forgets bool
	// Salt is mixed into the keys of machines, so that separate runs on the same platform do not collide.
	Salt string
	// Cut arranges for the connection to the platform to break once, after the next n messages. The returned function
	// cancels that and reports whether the connection was broken. Cut is nil if the driver has no connection.
	Cut func(n int) (happened func() bool)
}

// call returns a call with a machine id that is derived from name.
func (s Subject) call(name, handle string) drivers.Call {
	c := drivers.Call{
		Handle: handle,
		Epoch:  1,
		Term:   1,
		Owner:  drivers.Owner{Cluster: "cluster", Organization: "organization"},
	}

	if name != "" {
		c.Key = fmt.Sprintf("%.16X", sha256.Sum256([]byte(s.Salt+name)))
	}

	if s.Call != nil {
		c = s.Call(c)
	}

	return c
}

// T is the part of testing.T that the checks use, so that they also run outside tests.
type T interface {
	Context() context.Context
	Helper()
	Cleanup(func())
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Failed() bool
}

// Check is one part of the suite.
type Check struct {
	Name string
	Run  func(T)
}

// Checks returns the parts of the suite that apply to the driver.
func (s Subject) Checks() []Check {
	s.Timeout = cmp.Or(s.Timeout, time.Minute)
	all := []Check{{"describe", s.describe}, {"create", s.create}, {"destroy", s.destroy}}
	if p, ok := s.Driver.(drivers.Power); ok {
		all = append(all, Check{"power", func(t T) { s.power(t, p) }})
	}

	if im, ok := s.Driver.(drivers.Imager); ok {
		all = append(all, Check{"images", func(t T) { s.images(t, im) }})
	}

	all = append(all, Check{"refuse", s.refuse})
	if s.Cut != nil {
		all = append(all, Check{"cuts", s.cuts})
	}

	return all
}

// Run runs the suite.
func Run(t *testing.T, s Subject) {
	for _, check := range s.Checks() {
		t.Run(check.Name, func(t *testing.T) { check.Run(t) })
	}
}

func (s Subject) describe(t T) {
	if d := s.Driver.Describe(); d.Name == "" || d.Text == "" || d.EnrollWithin < 0 || d.StopWithin < 0 {
		t.Errorf("it describes itself as %+v", d)
	}
}

// createRunning creates a machine, waits until it is running, and destroys it when the check ends.
func (s Subject) createRunning(t T, key, host string) drivers.Machine {
	t.Helper()
	m, err := Create(t.Context(), s.Driver, s.call(key, ""), s.Spec(host))
	s.destroyAtEnd(t, s.call(key, m.Handle))
	if err != nil {
		t.Fatalf("create %s: %v", key, err)
	}

	s.waitForState(t, key, m.Handle, drivers.Running)
	return m
}

// destroyAtEnd destroys the call's machine when the test ends, so that a failed check does not leave it behind.
func (s Subject) destroyAtEnd(t T, c drivers.Call) {
	t.Cleanup(func() {
		if err := s.Driver.Destroy(context.WithoutCancel(t.Context()), c); err != nil {
			t.Errorf("destroy %s: %v", c.Key, err)
		}
	})
}

// waitForState polls a machine until it has the state want, and fails the test after s.Timeout.
func (s Subject) waitForState(t T, key, handle string, want drivers.State) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), s.Timeout)
	defer cancel()

	var problem error
	for range sleep.Every(ctx, 100*time.Millisecond) {
		m, err := s.Driver.Status(ctx, s.call(key, handle))
		switch {
		case err == nil && m.State == want:
			return
		case err == nil:
			problem = fmt.Errorf("it is %s", m.State)
		case ctx.Err() == nil: // an error that the timeout caused would hide the more useful one before it
			problem = err
		}
	}

	t.Fatalf("waited %s for machine %s to be %s: %v", s.Timeout, key, want, cmp.Or(problem, ctx.Err()))
}

// create checks that Create is idempotent: repeating it with the same key returns the same machine and creates no
// second one, while another key creates another machine.
func (s Subject) create(t T) {
	first := s.createRunning(t, "dt-create", "h1")
	if first.Handle == "" || len(first.Handle) > 4096 {
		t.Errorf("the driver calls the machine %q", first.Handle)
	}

	// Act as a new leader that repeats the call, both without and with the handle from the first response.
	for _, handle := range []string{"", first.Handle} {
		again, err := s.Driver.Create(t.Context(), s.call("dt-create", handle), s.Spec("h1"))
		if err != nil || again.Handle != first.Handle {
			t.Errorf("create again: %+v, %v; the first time it was %s", again, err, first.Handle)
		}
	}

	other := s.createRunning(t, "dt-other", "h2")
	if other.Handle == first.Handle {
		t.Errorf("two machines are called %s", first.Handle)
	}

	// The platform must list the machine only once, although it was created three times.
	if f, ok := s.Driver.(drivers.Discoverer); ok {
		all, err := f.Discover(t.Context(), s.call("", ""))
		matches := 0
		for _, found := range all {
			if found.Handle == first.Handle {
				matches++
			}
		}

		if err != nil || matches != 1 {
			t.Errorf("of the machine that was asked for three times there are %d: %v", matches, err)
		}
	}
}

// destroy checks that Destroy succeeds for a machine that never existed and can be repeated. Where the platform allows
// it, it also checks that the machine is then Gone and that a late Create fails with a final error.
func (s Subject) destroy(t T) {
	// A driver that returns a handle before it creates anything must get a valid one. For other drivers, any string will
	// do.
	handle := "nothing"
	if checker, ok := s.Driver.(drivers.Checker); ok {
		handle, _ = checker.Check(t.Context(), s.call("dt-never-2", ""), s.Spec("h"))
	}

	for name, call := range map[string]drivers.Call{
		"never made":    s.call("dt-never", ""),
		"with a handle": s.call("dt-never-2", handle),
	} {
		if err := s.Driver.Destroy(t.Context(), call); err != nil {
			t.Errorf("destroy a machine that was %s: %v", name, err)
		}
	}

	m, err := Create(t.Context(), s.Driver, s.call("dt-gone", ""), s.Spec("h"))
	s.destroyAtEnd(t, s.call("dt-gone", m.Handle))
	if err != nil {
		t.Fatalf("%v", err)
	}

	for range 2 {
		if err := s.Driver.Destroy(t.Context(), s.call("dt-gone", m.Handle)); err != nil {
			t.Fatalf("destroy: %v", err)
		}
	}

	// The driver does not own its machines, so they outlast Destroy.
	if s.Keeps {
		return
	}

	s.waitForState(t, "dt-gone", m.Handle, drivers.Gone)

	// The platform keeps no trace of a destroyed machine, so a late Create cannot be refused.
	if s.Forgets {
		return
	}

	// A delayed call from a former leader must not bring the machine back.
	if again, err := s.Driver.Create(t.Context(), s.call("dt-gone", ""), s.Spec("h")); err == nil ||
		!drivers.IsFinal(err) {
		t.Errorf("a late creation of what was destroyed: %+v, %v", again, err)
	}
}

// power takes a machine through the supported power actions, sending each twice, and checks the resulting states. It
// also checks that a console address is either complete or empty, and that an unknown action or machine is a final
// error.
func (s Subject) power(t T, p drivers.Power) {
	m := s.createRunning(t, "dt-power", "h")
	current := drivers.Running
	for _, step := range []struct {
		a    drivers.Action
		want drivers.State
	}{
		{drivers.Pause, drivers.Paused}, {drivers.Resume, drivers.Running}, {drivers.Stop, drivers.Stopped},
		{drivers.Start, drivers.Running}, {drivers.Off, drivers.Stopped}, {drivers.Start, drivers.Running},
	} {
		// Skip unsupported actions, and those that would only undo a skipped one, such as Resume without Pause.
		if slices.Contains(s.Driver.Describe().Lacks, step.a) || step.want == current {
			continue
		}

		current = step.want
		for range 2 { // the response to the first was lost
			if err := p.Power(t.Context(), s.call("dt-power", m.Handle), step.a); err != nil {
				t.Fatalf("%s: %v", step.a, err)
			}
		}

		s.waitForState(t, "dt-power", m.Handle, step.want)
	}

	if c, ok := s.Driver.(drivers.Consoler); ok {
		if screen, err := c.Console(t.Context(), s.call("dt-power", m.Handle)); err != nil ||
			(screen.Host == "") != (screen.Port == "") {
			t.Errorf("the console: %+v, %v", screen, err)
		}
	}

	if err := p.Power(t.Context(), s.call("dt-power", m.Handle), "dance"); !drivers.IsFinal(err) {
		t.Errorf("an unknown action must return a final error; its error was: %v", err)
	}

	if err := p.Power(t.Context(), s.call("dt-none", ""), drivers.Start); !drivers.IsFinal(err) {
		t.Errorf("starting a missing machine must return a final error (a program prints \"error\"); got: %v",
			err)
	}
}

// images checks that a repeated CreateImage results in exactly one image, and that every image parameter has a name and
// a key.
func (s Subject) images(t T, im drivers.Imager) {
	m := s.createRunning(t, "dt-image", "h")
	image := imageOf("gold")
	for range 2 {
		if err := im.CreateImage(t.Context(), s.call("dt-image", m.Handle), image); err != nil {
			t.Fatalf("make an image: %v", err)
		}
	}

	all, err := im.Images(t.Context(), s.call("", ""))
	matches := 0
	for _, i := range all {
		if i.Name == image.Name && i.ID != "" {
			matches++
		}
	}

	if err != nil || matches != 1 {
		t.Errorf("of the image that was asked for twice there are %d: %v", matches, err)
	}

	for _, p := range im.ImageParameters() {
		if p.Name == "" || p.Key == "" {
			t.Errorf("an image parameter without name or key: %+v", p)
		}
	}
}

// refuse checks that Create without a key fails with a final error that does not reveal the enrollment token.
func (s Subject) refuse(t T) {
	spec := s.Spec("h")
	_, err := s.Driver.Create(t.Context(), s.call("", ""), spec)
	if err == nil {
		return // a driver that creates nothing needs no key
	}

	if !drivers.IsFinal(err) || (spec.Token != "" && strings.Contains(err.Error(), spec.Token)) {
		t.Errorf("a creation without a key: %v", err)
	}

	if drivers.IsFinal(errors.Unwrap(err)) {
		t.Errorf("final twice: %v", err)
	}
}
