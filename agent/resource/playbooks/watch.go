package playbooks

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/muster-hq/muster/agent/resource"
)

const (
	// defaultEditDelay is the default of Options.EditDelay.
	defaultEditDelay = time.Minute
	// maxStartDelay spreads the checks that became overdue while the agent was not running.
	maxStartDelay = 10 * time.Minute
	// bootPoll is how often a due check asks whether the machine has finished booting.
	bootPoll = 5 * time.Second
	never    = time.Duration(1<<63 - 1)
)

// setWatched replaces the paths, packages and services whose events concern a playbook.
func (c *Type) setWatched(id string, subjects []subject) {
	names := map[string][]string{}
	for _, s := range subjects {
		names[s.Kind] = append(names[s.Kind], s.Name)
	}

	for kind, watched := range c.watched {
		watched.Set(id, names[kind])
	}
}

// Watch implements resource.Watcher with the events of the files, packages and services. It also runs the playbooks'
// checks when they are due, so that a slow check never delays the report of other drift.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.machine.Confined() {
		return resource.ErrUnavailable
	}

	for _, id := range ids {
		c.load(id)
	}

	// If one source of events fails, everything stops, and the agent starts a new Watch.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan error, len(c.watched))
	for kind, watched := range c.watched {
		go func() {
			results <- watched.Watch(ctx, eventSource{c, kind}, ids, changed)
			cancel()
		}()
	}

	c.schedule(ctx, ids, changed)

	var errs []error
	for range c.watched {
		errs = append(errs, <-results)
	}

	return errors.Join(errs...)
}

// eventSource watches the subjects of one kind.
type eventSource struct {
	*Type
	kind string
}

// Watch implements resource.Watcher for names of the source's kind.
func (s eventSource) Watch(ctx context.Context, names []string, changed func(name string)) error {
	// The machine may have no package or service manager that the agent knows.
	if len(names) == 0 {
		<-ctx.Done()
		return nil
	}

	switch s.kind {
	case kindPackage:
		return s.options.Types[packagesType].(resource.Watcher).Watch(ctx, names, changed)
	case kindService:
		return s.options.Types[servicesType].(resource.Watcher).Watch(ctx, names, changed)
	}

	// Every event makes the agent compare all subjects of a playbook. A busy log that a task only touched must not do
	// that.
	inodes := map[string]string{}
	return s.machine.Watch(ctx, names, func(name string) {
		inode := s.describeInode(name)
		if inode != inodes[name] || s.watchesContent(name) {
			inodes[name] = inode
			changed(name)
		}
	})
}

// watchesContent reports whether the content of a file matters to some playbook.
func (c *Type) watchesContent(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, p := range c.known {
		for _, s := range p.record.Subjects {
			if s.Name == name && s.Digest+s.Fingerprint != "" {
				return true
			}
		}
	}

	return false
}

// wakeScheduler makes every running schedule look at the playbooks again. The caller holds mu.
func (c *Type) wakeScheduler() {
	close(c.wake)
	c.wake = make(chan struct{})
}

// schedule runs the checks of the playbooks when they are due, until ctx ends.
func (c *Type) schedule(ctx context.Context, ids []string, changed func(id string)) {
	for ctx.Err() == nil {
		id, wait, wake := c.nextCheck(ids)
		if wait <= 0 && c.isBooting(ctx) { // tasks may need any service
			wait = bootPoll
		}

		if wait <= 0 {
			c.checkIfDue(ctx, id)
			changed(id)
			continue
		}

		// Timers don't advance while the machine is suspended, so don't trust one for long.
		select {
		case <-ctx.Done():
		case <-wake:
		case <-time.After(min(wait, time.Hour)):
		}
	}
}

func (c *Type) isBooting(ctx context.Context) bool {
	observer, ok := c.options.Types[servicesType].(resource.BootObserver)
	return ok && observer.IsBootingOrStopping(ctx)
}

// nextCheck returns the playbook whose check is due first, and the time until then. The channel is closed when that may
// have changed.
func (c *Type) nextCheck(ids []string) (id string, wait time.Duration, wake <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()

	wait = never
	for _, candidate := range ids {
		if left := c.timeToCheck(c.known[candidate]); left < wait {
			id = candidate
			wait = left
		}
	}

	return id, wait, c.wake
}

// timeToCheck returns the time until a playbook's next check, which is negative if it is overdue. p may be nil. The
// caller holds mu.
func (c *Type) timeToCheck(p *playbook) time.Duration {
	if p == nil || p.want == nil || p.want.input != p.record.Input {
		return never
	}

	wait := never
	if !p.record.NextCheck.IsZero() {
		wait = max(time.Until(p.record.NextCheck), time.Until(p.notBefore))
	}

	// The clock was set back.
	if !p.record.NextCheck.IsZero() && time.Until(p.record.NextCheck) > p.want.interval() {
		wait = time.Until(p.notBefore)
	}

	if p.needsCheck {
		wait = min(wait, c.options.EditDelay-time.Since(p.lastStart))
	}

	return wait
}

// checkIfDue waits for the slot, and then checks a playbook unless a run or another Watch has done so meanwhile.
func (c *Type) checkIfDue(ctx context.Context, id string) {
	release, err := c.takeSlot(ctx)
	if err != nil {
		return
	}

	defer release()

	c.mu.Lock()
	p := c.known[id]
	if c.timeToCheck(p) > 0 {
		c.mu.Unlock()
		return
	}

	p.lastStart = time.Now()
	r := p.record
	w := p.want
	c.mu.Unlock()

	// If the result cannot be stored, the check stays due. It must not be repeated without a pause.
	if c.recheck(ctx, r, w) != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		p.notBefore = time.Now().Add(c.options.EditDelay)
	}
}

// remember keeps the attributes of a playbook's last good run in memory, because a check needs them and the record has
// no secrets. needsCheck asks for a check as soon as the limit allows.
func (c *Type) remember(r *record, w *wanted, needsCheck bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// A check may have replaced the record that the caller has compared.
	p := c.known[r.ID]
	if p == nil || p.record != r {
		return
	}

	if p.want == nil {
		p.notBefore = time.Now().Add(rand.N(min(w.interval()/4, maxStartDelay) + 1))
	}

	p.want = w
	p.needsCheck = needsCheck
	c.wakeScheduler()
}
