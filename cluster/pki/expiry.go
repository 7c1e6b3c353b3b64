package pki

import (
	"crypto/x509"
	"time"
)

// expiryWarningPeriod is when a certificate counts as expiring soon. Those that are renewed automatically have a new
// one by then.
const expiryWarningPeriod = 14 * 24 * time.Hour

// ValidityProblem describes why cert needs attention, as a phrase like "expired on DATE", or returns "". A certificate
// needs attention if it has expired, isn't valid yet, or expires within two weeks or the last fifth of its life,
// whichever is shorter.
func ValidityProblem(cert *x509.Certificate, now time.Time) string {
	const form = "2006-01-02 15:04 MST"
	switch left := cert.NotAfter.Sub(now); {
	case left <= 0:
		return "expired on " + cert.NotAfter.UTC().Format(form)
	case now.Before(cert.NotBefore):
		return "is not valid before " + cert.NotBefore.UTC().Format(form)
	case left < min(expiryWarningPeriod, cert.NotAfter.Sub(cert.NotBefore)/5):
		return "expires on " + cert.NotAfter.UTC().Format(form)
	}

	return ""
}
