package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	mountsType      = "mounts"
	obstaclePollMax = 30 * time.Second
)

// obstacle is a reason to postpone the correction of a resource, such as a missing mount. Waiting does not use up an
// attempt.
type obstacle struct {
	reason       string
	since, until time.Time
}

// findObstacle returns why a resource must not be corrected now, or nil.
func (a *Agent) findObstacle(ctx context.Context, x expectation) error {
	if err := a.checkMounts(ctx, x, nil); err != nil {
		return err
	}

	c := a.types.Get(x.Type)
	corrector, ok := c.(resource.Corrector)
	if !ok {
		return nil
	}

	return caller{log: a.log, c: c, limit: checkTimeout}.guard(ctx, "check", func(ctx context.Context) error {
		return corrector.CheckCorrection(ctx, x.Resource, x.Want, a.ledger.Original(x.Type, x.Resource), a.ledger)
	})
}

// postpone records why a correction must wait, or clears the obstacle if reason is nil. The longer an obstacle lasts,
// the less often it is examined.
func (e *enforcer) postpone(key string, reason error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if reason == nil {
		delete(e.obstacles, key)
		return
	}

	o, known := e.obstacles[key]
	if !known {
		o.since = time.Now()
	}

	o.reason = reason.Error()
	o.until = time.Now().Add(min(max(time.Since(o.since)/4, time.Second), obstaclePollMax))
	e.obstacles[key] = o
}

// forgetObstacle removes the obstacle of a resource that is compliant again. That resource may have been what blocked
// other corrections, so their obstacles are examined again without delay. The caller holds mu.
func (e *enforcer) forgetObstacle(key string) {
	delete(e.obstacles, key)
	for other, o := range e.obstacles {
		o.until = time.Time{}
		e.obstacles[other] = o
	}
}

// checkMounts returns an error if a step would write below a missing mount, or start a service that needs one. It
// ignores mounts that have a step in this order.
func (ex *execution) checkMounts(ctx context.Context, s step) error {
	if s.Type == servicesType && s.Verb == wire.VerbRelease {
		return nil
	}

	err := ex.a.checkMounts(ctx,
		expectation{Type: s.Type, Resource: s.Resource, Want: s.Want, Origin: s.Origin}, func(point string) bool {
			return slices.ContainsFunc(ex.steps, func(other step) bool {
				return other.Type == mountsType && other.Resource == point
			})
		})
	if err != nil {
		return fmt.Errorf("%w: reapply the mount, and retry", err)
	}

	return nil
}

// checkMounts returns an error if a resource needs a mount that is declared and missing. ignore may be nil.
func (a *Agent) checkMounts(ctx context.Context, x expectation, ignore func(point string) bool) error {
	for _, point := range a.store.list(mountsType) {
		mount, _ := a.store.get(mountsType, point)
		isOwnMount := x.Type == mountsType && x.Resource == point
		if isOwnMount || !a.isMissing(ctx, mount) || (ignore != nil && ignore(point)) {
			continue
		}

		if a.needsMount(ctx, x, mount) {
			return fmt.Errorf("it needs the mount %s, which is missing", point)
		}
	}

	return nil
}

// isMissing reports whether a mount should be mounted and is not.
func (a *Agent) isMissing(ctx context.Context, mount expectation) bool {
	var want resourcetype.Mount
	c := a.types.Get(mountsType)
	if c == nil || json.Unmarshal(mount.Want, &want) != nil || want.Ensure == resource.Absent {
		return false
	}

	shouldBeMounted := !want.HasOption("noauto") && !want.HasOption("x-systemd.automount")
	if want.Mounted != nil {
		shouldBeMounted = *want.Mounted
	}

	if !shouldBeMounted {
		return false
	}

	unlock, err := a.locks.Acquire(context.WithoutCancel(ctx), journal.Key(mountsType, mount.Resource))
	if err != nil {
		return false
	}
	defer unlock()
	st, _ := caller{log: a.log, c: c, limit: checkTimeout}.read(ctx, mount.Resource) // its watch reports an error
	return st["mounted"] == false
}

// needsMount reports whether resource x depends on a mount. A service does if it is meant to run and its application
// has a resource at or below the mount point. Any other resource does if it writes there itself.
func (a *Agent) needsMount(ctx context.Context, x, mount expectation) bool {
	point := mount.Resource
	if aliaser, ok := a.types.Get("directories").(resource.Aliaser); ok {
		point = path.Dir(aliaser.Canonical(ctx, path.Join(point, "entry")))
	}

	below := func(x expectation) bool {
		return slices.ContainsFunc(a.pathsOf(ctx, x), func(name string) bool {
			return strings.HasPrefix(name+"/", mount.Resource+"/") || strings.HasPrefix(name+"/", point+"/")
		})
	}

	if x.Type != servicesType {
		return below(x)
	}

	return wantsRunning(x.Want) && slices.ContainsFunc(a.store.all(), func(other expectation) bool {
		return other.Origin.Application == x.Origin.Application && below(other)
	})
}

// pathsOf returns the paths that a resource writes to, both as declared and with symbolic links resolved.
func (a *Agent) pathsOf(ctx context.Context, x expectation) (names []string) {
	var want struct{ Path, Home string }
	_ = json.Unmarshal(x.Want, &want) // a release has none
	for _, name := range []string{x.Resource, want.Path, want.Home} {
		if !path.IsAbs(name) {
			continue
		}

		if resourcetype.Has(x.Type) {
			name, _, _ = strings.Cut(name, "#")
		}

		names = append(names, name)
		if aliaser, ok := a.types.Get("directories").(resource.Aliaser); ok {
			names = append(names, aliaser.Canonical(ctx, name))
		}
	}

	if locator, ok := a.types.Get(x.Type).(resource.Locator); ok {
		names = append(names, locator.Paths(ctx, x.Resource)...)
	}

	return names
}
