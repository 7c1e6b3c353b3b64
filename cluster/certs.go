package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
)

// certificateRenewer returns a periodic task that renews this node's certificate when that is due. Renewal needs no
// leader, so nodes that were offline until their certificates expired can still reconnect.
func (n *Node) certificateRenewer() func(context.Context) {
	failed := 0
	return func(ctx context.Context) {
		err := n.renewCertificate(ctx)
		if err == nil || ctx.Err() != nil {
			failed = 0
			return
		}

		failed++
		if failed&(failed-1) == 0 { // log only at powers of two
			n.log.Warn("this node's certificate could not be renewed yet", "expires", n.id.Identity().Expires(), "error", err)
		}
	}
}

// clockSlack is how far a certificate's remaining life may exceed CertLife before we conclude that it was issued by a
// wrong clock.
const clockSlack = 24 * time.Hour

// renewCertificate issues a new key and certificate if less than a third of CertLife is left, or if the certificate
// lasts much longer than CertLife. It judges by the median of the voters' clocks, so that one wrong clock does no harm.
func (n *Node) renewCertificate(ctx context.Context) error {
	life := n.cfg.CertLife
	expires := n.id.Identity().Expires()
	tooShort := func(now time.Time) bool { return expires.Sub(now) < life/3 }
	tooLong := func(now time.Time) bool { return expires.Sub(now) > life+clockSlack }

	// Ask the other voters only if a local clock suggests that something is due.
	if own := n.cfg.Now(); !tooShort(own) && !tooLong(own) && !tooShort(n.now()) {
		return nil
	}

	// Shorten a certificate only if a majority agrees. One that expires too early would cut this node off from the nodes
	// that could correct it.
	now, majority := n.medianClock(ctx)
	if !tooShort(now) && (!majority || !tooLong(now)) {
		return nil
	}

	n.authorities.mu.Lock()
	defer n.authorities.mu.Unlock()

	if err := n.issueCertificate(n.authorities.all.Get(n.Fingerprint()), now.Add(life)); err != nil {
		return err
	}

	n.log.Info("this node's certificate was renewed", "expires", n.id.Identity().Expires(), "was", expires)
	return nil
}

// issueCertificate gives this node a new key and certificate. The caller holds the lock of the authorities.
func (n *Node) issueCertificate(ca *pki.Authority, until time.Time) error {
	id, err := ca.Issue(pki.Subject{Name: n.cfg.Name, Instance: n.instance}, until)
	if err != nil {
		return err
	}

	if err := id.Save(n.cfg.keyDir()); err != nil {
		return err
	}

	n.id.Replace(id)
	return nil
}

// medianClock returns the median of the clocks of this node and the voters that respond; with an even number, it picks
// the later one. majority reports whether this node is a voter and the clocks come from a majority of the voters.
func (n *Node) medianClock(ctx context.Context) (now time.Time, majority bool) {
	others := membersOf(n.otherVoters())

	clocks := []time.Time{n.cfg.Now()}
	n.fetchInfos(ctx, others, func(_ *Member, in info, err error) {
		if err == nil {
			clocks = append(clocks, in.Clock)
		}
	})

	slices.SortFunc(clocks, time.Time.Compare)
	return clocks[len(clocks)/2], n.isVoter(n.cfg.Name) && len(clocks) > (len(others)+1)/2
}

// certificateWarning returns a warning if this node's certificate is long overdue for its renewal, else "".
func (n *Node) certificateWarning() string {
	expires := n.id.Identity().Expires()
	if expires.Sub(n.cfg.Now()) >= n.cfg.CertLife/5 {
		return ""
	}

	return "the certificate of this node ends on " + expires.UTC().Format("2006-01-02 15:04 MST") +
		", and was not renewed: check its clock, and look for the cause in its log"
}
