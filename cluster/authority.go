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

// The phases of a CA rotation, in order. A phase starts only after every member has completed the previous one.
const (
	phaseTrust  = "distributing the new CA"
	phaseIssue  = "issuing new certificates"
	phaseRetire = "deleting the old CA"
	phaseKeys   = "replacing the cluster key" // last, so that a holder of the old CA can't fetch the new key
)

// authorityRow is the replicated record of which certificate authorities (CAs) the nodes trust, and of the progress of
// a rotation. It holds only fingerprints. Each member keeps the CAs' keys in a file.
type authorityRow struct {
	Step   int       `json:"step"`            // incremented by each change
	Phase  string    `json:"phase,omitempty"` // empty unless a rotation is in progress
	Active string    `json:"active"`          // issues the certificates
	Other  string    `json:"other,omitempty"` // also trusted: the new CA before the switch, the old CA after it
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

// authorityStore holds the CAs that are on this node's disk. They always include the issuer of the node's certificate.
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

// addAuthority saves a CA on this node's disk. The node doesn't trust the CA until the authorityRow names it.
func (n *Node) addAuthority(a *pki.Authority) error {
	s := &n.authorities
	s.mu.Lock()
	defer s.mu.Unlock()

	all := s.all.With(a)
	if err := all.Save(n.cfg.keyDir()); err != nil {
		return err
	}

	s.all = all
	return nil
}

// followAuthorities performs this node's part of a CA rotation. It is a callback for watch that runs on every node.
// When the authorityRow reaches a new step, it fetches the new CA if necessary and switches to the CAs that the row
// names. A failure is reported in Warnings and retried after the returned delay.
//
// A delay of 0 means that watch calls it again only when the row changes.
func (n *Node) followAuthorities(ctx context.Context, v *state.View) (time.Duration, error) {
	row := authorityOf(v)
	all, step := n.authorities.get()

	// A node sees old steps again when it replays its log. Repeating them would undo later ones.
	if row.Step <= step {
		return 0, nil
	}

	if err := n.adoptAuthorities(ctx, all, row); err != nil {
		text := "this node cannot follow the rotation of the CA yet: " + err.Error()

		// Log only the first failure of a series.
		if n.authorities.problem.Swap(&text) == nil {
			n.log.Warn("this node cannot follow the rotation of the CA yet", "error", err)
		}

		return 500 * time.Millisecond, nil
	}

	n.authorities.problem.Store(nil)
	return 0, nil
}

// adoptAuthorities uses the CAs that row names. It first fetches the new one if it is not among the known ones.
func (n *Node) adoptAuthorities(ctx context.Context, known pki.Authorities, row authorityRow) error {
	if row.Phase == phaseTrust && known.Get(row.Other) == nil {
		if err := n.fetchAuthority(ctx, row.Other); err != nil {
			return err
		}
	}

	return n.useAuthorities(row)
}

// useAuthorities makes this node trust exactly the CAs that row names, and reissues its certificate if the active CA
// has changed. It is this node's part of one step of a CA rotation, and closes connections that rely on any other CA.
// It fails if the node lacks one of the CAs, and is safe to repeat after a crash at any point.
func (n *Node) useAuthorities(row authorityRow) error {
	store := &n.authorities
	store.mu.Lock()
	defer store.mu.Unlock()

	var trusted pki.Authorities

	// row.Other is empty outside a rotation.
	for _, fingerprint := range []string{row.Active, row.Other} {
		if a := store.all.Get(fingerprint); a != nil {
			trusted = append(trusted, a)
		} else if fingerprint != "" {
			return fmt.Errorf("it lacks the CA %.12s", fingerprint)
		}
	}

	// Replace the certificate before dropping CAs: a node can't start without its certificate's issuer. trusted[0] is the
	// active CA.
	if id := n.id.Identity(); id.Fingerprint() != row.Active {
		if err := n.issueCertificate(trusted[0], id.Expires()); err != nil {
			return err
		}
	}

	if err := trusted.Save(n.cfg.keyDir()); err != nil {
		return err
	}

	store.all = trusted
	n.id.Trust(trusted)
	n.mux.Reauthorize()

	// Record the step last, so that it is repeated after a crash.
	if err := n.updateRecord(func(r *record) { r.AuthorityStep = row.Step }); err != nil {
		return err
	}

	store.step = row.Step
	store.superseded.Store(false)
	return nil
}

// fetchAuthority asks the other members in turn for the CA with the given fingerprint, and saves it on this node.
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

// sendAuthority handles opAuthority. It returns the CA with the given fingerprint, including its key, or nil if this
// node doesn't have it.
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

// checkSuperseded logs advice, once, if err is a handshake failure that shows that this node has missed a CA rotation.
// The node keeps running, because the claim is unauthenticated: anything at a member's address could make it.
func (n *Node) checkSuperseded(err error) {
	if n.id.Identity().Superseded(err) && !n.authorities.superseded.Swap(true) {
		n.log.Error(supersededAdvice, "data", n.cfg.DataDir)
	}
}

// RotateCA replaces the nodes' CA, and then the cluster key, the bus CA, the data keys that belong to no organization,
// and the gossip key. It waits until the rotation is complete. If one is already in progress, it waits for that
// rotation instead.
//
// Every member must take part. If ctx ends first, RotateCA returns Unavailable with the names of the members that are
// behind, and the rotation continues in the background.
func (kr KeyRotator) RotateCA(ctx context.Context) error {
	ctx, cancel := kr.node.deadline(ctx)
	defer cancel()

	v, err := kr.node.View(ctx)
	if err != nil {
		return err
	}

	before := authorityOf(v)
	if before.Active == "" {
		return model.Errorf(model.Conflict, "the CA cannot be rotated yet: the cluster is still starting")
	}

	// Start a rotation unless one is in progress. The leader's rotateAuthorities task carries it out.
	if before.Phase == "" {
		if err := kr.proposeAuthority(ctx, kr.node.Update, before); err != nil {
			return err
		}
	}

	// Stop waiting a little early, to leave time for finding out which members are behind.
	waitCtx := ctx
	if end, _ := ctx.Deadline(); time.Until(end) > 4*kr.node.cfg.Timing.Attempt {
		waitCtx, cancel = context.WithDeadline(ctx, end.Add(-2*kr.node.cfg.Timing.Attempt))
		defer cancel()
	}

	// waitFor's message is empty, because a more helpful error is built below.
	if kr.node.waitFor(waitCtx, "", func(v *state.View) bool { return rotatedSince(v, before.Step) }) == nil {
		return nil
	}

	waiting, _ := kr.membersBehind(ctx, kr.node.Members(), authorityOf(kr.node.Local()))
	return model.Errorf(model.Unavailable, "the CA is not rotated yet%s; the rotation continues in the background, "+
		"and muster cluster status shows its progress",
		waitingAdvice(waiting))
}

// rotatedSince reports whether a CA rotation has finished after the given step, including the key rotations that it
// triggers.
func rotatedSince(r state.Reader, step int) bool {
	row := authorityOf(r)
	keys := keyStatusOf(r)
	gossip, err := getSealed[gossipRing](r, gossipRingKey)
	return row.Step > step && row.Phase == "" && !keys.Rotating && !isSiteResealing(r) &&
		err == nil && !gossip.Asked && !gossip.isRotating()
}

// waitingAdvice returns a suffix for a message about a rotation that names the members that it is waiting for, or "" if
// there are none.
func waitingAdvice(members []string) string {
	if len(members) == 0 {
		return ""
	}

	return ": it waits for " + strings.Join(members, ", ") + " (start a member that is down, or use muster cluster remove)"
}

// proposeAuthority creates a new CA and starts the phase that distributes it. It leaves the row alone if its step has
// changed since from was read. update is Node.Update or Lead.Update.
func (kr KeyRotator) proposeAuthority(
	ctx context.Context, update func(context.Context, func(*state.Tx) error) error, from authorityRow,
) error {
	next, err := pki.NewSuccessor(kr.node.id.Identity().CA)
	if err != nil {
		return err
	}

	if err := kr.node.addAuthority(next); err != nil {
		return err
	}

	kr.node.log.Info("created a CA; distributing it to the members", "ca", next.Fingerprint())
	return update(ctx, func(tx *state.Tx) error {
		row := authorityOf(tx)
		if row.Step != from.Step {
			return nil
		}

		row.Step++
		row.Phase = phaseTrust
		row.Other = next.Fingerprint()
		return state.Put(tx, &row)
	})
}

// membersBehind returns the sorted names of the members that haven't confirmed row's step. lost reports that the new CA
// no longer exists: every member responded and none has it, which happens if its creator was removed.
func (kr KeyRotator) membersBehind(
	ctx context.Context, members []Member, row authorityRow,
) (names []string, lost bool) {
	lost = row.Phase == phaseTrust
	kr.node.fetchInfos(ctx, members, func(m *Member, in info, err error) {
		if err != nil || in.AuthorityStep < row.Step {
			names = append(names, m.Name)
		}

		lost = lost && err == nil && !slices.Contains(in.Authorities, row.Other)
	})

	slices.Sort(names)
	return names, lost
}

// rotateAuthorities is the duty (a background task on the leader) that drives the rotation of the nodes' CA. It polls
// the members, and advances to the next phase once all of them have confirmed the current step. A majority isn't
// enough, because a member that missed the rotation could no longer be authenticated. Members do their part in
// followAuthorities.
func (kr KeyRotator) rotateAuthorities(ctx context.Context, lead *Lead) error {
	return kr.node.watch(ctx, func(v *state.View) (time.Duration, error) {
		row := authorityOf(v)

		// The bus CA, which agents pin, is derived from the cluster key row.BusKey. Restoring a snapshot from before a
		// rotation brings back the old bus CA. Derive the current one again.
		if row.BusKey != "" && siteOf(v).From != row.BusKey {
			return 0, lead.Update(ctx, func(tx *state.Tx) error {
				return kr.node.deriveBusAuthority(tx, authorityOf(tx).BusKey)
			})
		}

		// No rotation is in progress. A delay of 0 waits until the rows change.
		if row.Phase == "" {
			return 0, nil
		}

		members := kr.node.Members()
		pause := min(kr.node.cfg.Timing.Reconcile, 200*time.Millisecond)
		switch behind, lost := kr.membersBehind(ctx, members, row); {
		// Nobody has the new CA anymore, so start over with another one.
		case lost:
			return pause, kr.proposeAuthority(ctx, lead.Update, row)
		case len(behind) > 0:
			return pause, nil
		}

		return pause, lead.Update(ctx, func(tx *state.Tx) error {
			sameMembers := slices.EqualFunc(state.List[Member](tx, allMembers), members, func(a *Member, b Member) bool {
				return a.Instance == b.Instance
			})

			// The confirmations are valid only for the members and the step that we asked about. A node that has just joined
			// must confirm too.
			if !sameMembers || authorityOf(tx).Step != row.Step {
				return nil
			}

			return kr.nextPhase(tx, row)
		})
	})
}

// nextPhase advances a CA rotation whose current phase all members have completed, and makes the changes that start the
// next phase. It does nothing while a key rotation that it depends on is unfinished; the caller tries again later.
//
// A rotation of the nodes' CA also replaces the other secrets that a stolen disk would reveal. Rows are encrypted with
// data keys, and the cluster key encrypts those.
func (kr KeyRotator) nextPhase(tx *state.Tx, row authorityRow) (err error) {
	keys := state.ClusterKeysOf(tx)
	switch row.Phase {
	case phaseTrust:
		// Everyone trusts both CAs, so the new one can start issuing certificates.
		row.Phase = phaseIssue
		row.Active, row.Other = row.Other, row.Active
		row.Since = tx.Now()
		err = revokeJoinTokens(tx) // they pin the old authority
	case phaseIssue:
		// Everyone has a certificate from the new CA, so the old one can go.
		row.Phase = phaseRetire
		row.Other = ""
	case phaseRetire:
		// A pending cluster key was distributed while the old CA was still trusted. Let that rotation finish, and then
		// request a fresh key.
		if keys.Next != "" {
			return nil
		}

		row.Phase = phaseKeys
		row.OldKey = keys.Active

		// The rotateKeys duty sees this request and creates the key.
		keys.Asked = true
		err = state.PutClusterKeys(tx, keys)
	case phaseKeys:
		// Wait until the new cluster key is active, and any earlier rotation of the two data keys below has finished.
		if keys.Active == row.OldKey || isSiteResealing(tx) {
			return nil
		}

		// The new cluster key is active. Replace the secrets that the old one protected.
		row.Phase = ""
		row.OldKey = ""
		row.BusKey = keys.Active
		err = errors.Join(state.RotateDataKey(tx, state.DomainSite), state.RotateDataKey(tx, state.DomainCluster))
		if err != nil {
			return err
		}

		err = errors.Join(kr.node.deriveBusAuthority(tx, row.BusKey), requestGossipRotation(tx))
	}

	if err != nil {
		return err
	}

	// A new step makes every member act on the row; see followAuthorities.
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

// CAStatus describes the cluster's certificate authorities and the progress of their rotation.
type CAStatus struct {
	Nodes   string    `json:"nodes"` // fingerprint of the authority of the nodes
	Bus     string    `json:"bus"`   // fingerprint of the authority that agents pin
	Since   time.Time `json:"since,omitzero"`
	Phase   string    `json:"phase,omitempty"`   // human-readable phase of the rotation in progress
	Waiting []string  `json:"waiting,omitempty"` // members that have not performed that phase
}

// Warning describes the rotation in progress and the members that it is waiting for. It returns "" if there is no
// rotation.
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
