package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The phases of a rotation of the authorities. Each begins when all members have performed the one before it.
const (
	phaseTrust  = "distributing the new CA"
	phaseIssue  = "issuing new certificates"
	phaseRetire = "deleting the old CA"
	phaseKeys   = "replacing the cluster key" // only now, so that it is not sent to a holder of the old authority
)

// authorityRow says which authorities the nodes trust. It has fingerprints only; the keys are in a file of each member.
type authorityRow struct {
	Step   int       `json:"step"`            // rises with each change
	Phase  string    `json:"phase,omitempty"` // "": there is no rotation
	Active string    `json:"active"`          // issues the certificates
	Other  string    `json:"other,omitempty"` // is trusted too: first the new one, then the old one
	Since  time.Time `json:"since"`           // when Active began to issue

	OldKey string `json:"oldKey,omitempty"` // id of the cluster key that phaseKeys replaces
	BusKey string `json:"busKey,omitempty"` // id of the cluster key from which the authority of the bus is derived
}

const authorityKey = "nodes"

func (*authorityRow) Table() string            { return "nodeauthority" }
func (*authorityRow) Key() string              { return authorityKey }
func (*authorityRow) Ranges() []string         { return nil }
func (*authorityRow) Parent() (string, string) { return "", "" }

func authorityOf(r state.Reader) authorityRow {
	if row, ok := state.Get[authorityRow](r, authorityKey); ok {
		return *row
	}

	return authorityRow{}
}

// authorityStore has the authorities on a node's disk. The one that has issued the node's certificate is among them.
type authorityStore struct {
	mu   sync.Mutex // held while the authorities or the node's certificate are replaced
	all  pki.Authorities
	step int // the last authorityRow.Step that this node has performed

	problem    atomic.Pointer[string] // why the next step failed
	superseded atomic.Bool            // another node has presented a successor that this node lacks
}

func (s *authorityStore) get() (all pki.Authorities, step int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all, s.step
}

// addAuthority stores an authority. It is trusted once a row names it.
func (n *Node) addAuthority(a *pki.Authority) error {
	s := &n.authorities
	s.mu.Lock()
	defer s.mu.Unlock()

	all := s.all.With(a)
	if err := all.Save(n.pkiDir()); err != nil {
		return err
	}

	s.all = all
	return nil
}

// followAuthorities performs the step that the row asks for. It skips earlier ones, which a node sees again when it
// replays its log.
func (n *Node) followAuthorities(ctx context.Context, v *state.View) (time.Duration, error) {
	row := authorityOf(v)
	all, step := n.authorities.get()
	if row.Step <= step {
		return 0, nil
	}

	var err error
	if row.Phase == phaseTrust && all.Get(row.Other) == nil {
		err = n.fetchAuthority(ctx, row.Other)
	}

	if err == nil {
		err = n.useAuthorities(row)
	}

	if err != nil {
		text := "this node cannot follow the rotation of the CA yet: " + err.Error()
		if n.authorities.problem.Swap(&text) == nil {
			n.log.Warn("this node cannot follow the rotation of the CA yet", "error", err)
		}

		return 500 * time.Millisecond, nil
	}

	n.authorities.problem.Store(nil)
	return 0, nil
}

// useAuthorities makes this node trust exactly the authorities of a row, and use a certificate of the active one. It
// can be repeated after a crash at any point.
func (n *Node) useAuthorities(row authorityRow) error {
	s := &n.authorities
	s.mu.Lock()
	defer s.mu.Unlock()

	var all pki.Authorities
	for _, fingerprint := range []string{row.Active, row.Other} {
		if a := s.all.Get(fingerprint); a != nil {
			all = append(all, a)
		} else if fingerprint != "" {
			return fmt.Errorf("it lacks the CA %.12s", fingerprint)
		}
	}

	if id := n.id.Identity(); id.Fingerprint() != row.Active {
		if err := n.issueCertificate(all[0], id.Expires()); err != nil {
			return err
		}
	}

	if err := all.Save(n.pkiDir()); err != nil {
		return err
	}

	s.all = all
	n.id.Trust(all)
	n.mux.Reauthorize()
	if err := n.updateRecord(func(r *record) { r.AuthorityStep = row.Step }); err != nil {
		return err
	}

	s.step = row.Step
	s.superseded.Store(false)
	return nil
}

// fetchAuthority asks the other members for an authority until one has it.
func (n *Node) fetchAuthority(ctx context.Context, fingerprint string) error {
	errs := []error{errors.New("no member has sent the new CA")}
	for _, m := range n.Members() {
		if m.Name == n.cfg.Name {
			continue
		}

		attempt, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
		text, err := n.rpc.call(attempt, m.ClusterAddr, opAuthority, []byte(fingerprint))
		cancel()
		sent, parseErr := pki.ParseAuthorities(text)
		if a := sent.Get(fingerprint); a != nil {
			return n.addAuthority(a)
		}

		errs = append(errs, err, parseErr)
	}

	return errors.Join(errs...)
}

// sendAuthority returns the authority with a fingerprint, or nothing if this node lacks it.
func (n *Node) sendAuthority(fingerprint string) ([]byte, error) {
	all, _ := n.authorities.get()
	if a := all.Get(fingerprint); a != nil {
		return pki.Authorities{a}.PEM()
	}

	return nil, nil
}

// supersededAdvice is the message for a node that has missed a CA rotation. A rotation waits for every member, so such
// a node can't be a current member.
const supersededAdvice = "the cluster has replaced its CA without this node, which was removed, " +
	"or whose disk is an old copy: stop it, delete its data directory, and let it join again"

// checkSuperseded records whether err shows that this node has missed a rotation. The node does not stop, since
// anything at a member's address could claim that.
func (n *Node) checkSuperseded(err error) {
	if n.id.Identity().Superseded(err) && !n.authorities.superseded.Swap(true) {
		n.log.Error(supersededAdvice, "data", n.cfg.DataDir)
	}
}

// RotateCA replaces the authority of the nodes, the cluster key, the authority of the bus, the data keys of the site
// and the gossip key, and waits for that. If a rotation is in progress, it waits for that one. Every member must take
// part: the error's code is Unavailable if ctx ends first, and the rotation then continues in the background.
func (n *Node) RotateCA(ctx context.Context) error {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	v, err := n.View(ctx)
	if err != nil {
		return err
	}

	from := authorityOf(v)
	if from.Active == "" {
		return model.Errorf(model.Conflict, "the CA cannot be rotated yet: the cluster is still starting")
	}

	if from.Phase == "" {
		if err := n.proposeAuthority(ctx, n.Update, from); err != nil {
			return err
		}
	}

	wait := ctx
	if end, _ := ctx.Deadline(); time.Until(end) > 4*n.cfg.Timing.Attempt { // leave time to ask who is missing
		wait, cancel = context.WithDeadline(ctx, end.Add(-2*n.cfg.Timing.Attempt))
		defer cancel()
	}

	if n.waitFor(wait, "", func(v *state.View) bool { return rotatedSince(v, from.Step) }) == nil {
		return nil
	}

	waiting, _ := n.membersBehind(ctx, n.Members(), authorityOf(n.Local()))
	return model.Errorf(model.Unavailable, "the CA is not rotated yet%s; the rotation continues in the background, "+
		"and muster cluster status shows its progress",
		waitingAdvice(waiting))
}

// rotatedSince reports whether a rotation has ended after a step, with all that follows from it.
func rotatedSince(r state.Reader, step int) bool {
	row := authorityOf(r)
	keys := keyStatusOf(r)
	gossip, err := getSealed[gossipRing](r, gossipRingKey)
	return row.Step > step && row.Phase == "" && !keys.Rotating && !isSiteResealing(r) &&
		err == nil && !gossip.Asked && !gossip.isRotating()
}

func waitingAdvice(members []string) string {
	if len(members) == 0 {
		return ""
	}

	return ": it waits for " + strings.Join(members, ", ") + " (start a member that is down, or use muster cluster remove)"
}

// proposeAuthority creates an authority and begins to distribute it, unless the row has changed meanwhile.
func (n *Node) proposeAuthority(
	ctx context.Context, update func(context.Context, func(*state.Tx) error) error, from authorityRow,
) error {
	next, err := pki.NewSuccessor(n.id.Identity().CA)
	if err != nil {
		return err
	}

	if err := n.addAuthority(next); err != nil {
		return err
	}

	n.log.Info("created a CA; distributing it to the members", "ca", next.Fingerprint())
	return update(ctx, func(tx *state.Tx) error {
		row := authorityOf(tx)
		if row.Step != from.Step {
			return nil
		}

		row.Step = row.Step + 1
		row.Phase = phaseTrust
		row.Other = next.Fingerprint()
		return state.Put(tx, &row)
	})
}

// membersBehind returns the sorted names of the members that have not confirmed the row's step. lost means that all
// have answered, and none has the new authority: the member that created it was removed.
func (n *Node) membersBehind(ctx context.Context, members []Member, row authorityRow) (names []string, lost bool) {
	lost = row.Phase == phaseTrust
	n.fetchInfos(ctx, members, func(m *Member, in info, err error) {
		if err != nil || in.AuthorityStep < row.Step {
			names = append(names, m.Name)
		}

		lost = lost && err == nil && !slices.Contains(in.Authorities, row.Other)
	})

	slices.Sort(names)
	return names, lost
}

// rotateAuthorities is a duty that takes a rotation from one phase to the next. It also keeps the authority of the bus
// after the restore of a snapshot from before its rotation.
func (n *Node) rotateAuthorities(ctx context.Context, lead *Lead) error {
	return n.watch(ctx, func(v *state.View) (time.Duration, error) {
		row := authorityOf(v)
		if row.BusKey != "" && siteOf(v).From != row.BusKey {
			return 0, lead.Update(ctx, func(tx *state.Tx) error { return n.deriveBusAuthority(tx, authorityOf(tx).BusKey) })
		}

		if row.Phase == "" {
			return 0, nil
		}

		members := n.Members()
		pause := min(n.cfg.Timing.Reconcile, 200*time.Millisecond)
		switch behind, lost := n.membersBehind(ctx, members, row); {
		case lost:
			return pause, n.proposeAuthority(ctx, lead.Update, row)
		case len(behind) > 0:
			return pause, nil
		}

		return pause, lead.Update(ctx, func(tx *state.Tx) error {
			same := slices.EqualFunc(state.List[Member](tx, allMembers), members, func(a *Member, b Member) bool {
				return a.Instance == b.Instance
			})
			if !same || authorityOf(tx).Step != row.Step { // a node that has just joined must confirm too
				return nil
			}

			return n.nextPhase(tx, row)
		})
	})
}

// nextPhase ends a phase that all members have performed. It does nothing while other keys are being rotated.
func (n *Node) nextPhase(tx *state.Tx, row authorityRow) (err error) {
	keys := state.ClusterKeysOf(tx)
	switch row.Phase {
	case phaseTrust:
		row.Phase = phaseIssue
		row.Active, row.Other = row.Other, row.Active
		row.Since = tx.Now()
		err = revokeJoinTokens(tx) // they pin the old authority
	case phaseIssue:
		row.Phase = phaseRetire
		row.Other = ""
	case phaseRetire:
		if keys.Next != "" { // it was distributed while the old authority was trusted
			return nil
		}

		row.Phase = phaseKeys
		row.OldKey = keys.Active
		keys.Asked = true
		err = state.PutClusterKeys(tx, keys)
	case phaseKeys:
		if keys.Active == row.OldKey || isSiteResealing(tx) {
			return nil
		}

		row.Phase = ""
		row.OldKey = ""
		row.BusKey = keys.Active
		err = errors.Join(state.RotateDataKey(tx, state.DomainSite), state.RotateDataKey(tx, state.DomainCluster))
		if err == nil {
			err = errors.Join(n.deriveBusAuthority(tx, row.BusKey), requestGossipRotation(tx))
		}
	}

	if err != nil {
		return err
	}

	row.Step++
	return state.Put(tx, &row)
}

// isSiteResealing reports whether rows that belong to no organization are being encrypted with a new data key.
func isSiteResealing(r state.Reader) bool {
	return slices.ContainsFunc([]string{state.DomainSite, state.DomainCluster}, func(domain string) bool {
		d, ok := state.DataKeysOf(r, domain)
		return ok && len(d.Versions) > 1
	})
}

// CAStatus describes the authorities and the progress of their rotation.
type CAStatus struct {
	Nodes   string    `json:"nodes"` // fingerprint of the authority of the nodes
	Bus     string    `json:"bus"`   // of the one that agents pin
	Since   time.Time `json:"since,omitzero"`
	Phase   string    `json:"phase,omitempty"`   // of a rotation, in words
	Waiting []string  `json:"waiting,omitempty"` // members that have not performed that phase
}

// Warning returns what a rotation is waiting for, or "".
func (s CAStatus) Warning() string {
	if s.Phase == "" {
		return ""
	}

	return "the CA is being rotated (" + s.Phase + ")" + waitingAdvice(s.Waiting)
}

func caStatusOf(r state.Reader, members []MemberStatus, infos map[string]info) CAStatus {
	row := authorityOf(r)
	s := CAStatus{Nodes: row.Active, Bus: BusFingerprint(r), Since: row.Since, Phase: row.Phase}
	for _, m := range members {
		if row.Phase != "" && infos[m.Name].AuthorityStep < row.Step {
			s.Waiting = append(s.Waiting, m.Name)
		}
	}

	return s
}
