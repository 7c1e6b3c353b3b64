package serve

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/internal/sleep"
)

// certCheckInterval is how often the certificate's files are checked for changes, at most.
const certCheckInterval = 5 * time.Second

// certPair is a certificate and its key, reloaded when their files change. While the files do not match, or have a
// certificate that clients would refuse, the previous pair stays in use. It is safe for concurrent use.
type certPair struct {
	certFile, keyFile string
	log               *slog.Logger
	now               func() time.Time

	mu      sync.Mutex
	checked time.Time
	digest  [sha256.Size]byte // of the files of pair
	refusal string            // why the present files are not used; "" if they are
	pair    *tls.Certificate
}

// newCertPair loads a certificate and its key.
func newCertPair(certFile, keyFile string, log *slog.Logger) (*certPair, error) {
	p := &certPair{certFile: certFile, keyFile: keyFile, log: log, now: time.Now}
	pair, digest, err := p.read()
	if err != nil {
		return nil, fmt.Errorf("--http-cert and --http-key: %w", err)
	}

	p.pair = pair
	p.digest = digest
	p.checked = p.now()
	return p, nil
}

// read loads the certificate and key from their files. It returns a digest of both files even if they are not a valid
// pair.
func (p *certPair) read() (*tls.Certificate, [sha256.Size]byte, error) {
	cert, certErr := os.ReadFile(p.certFile)
	key, keyErr := os.ReadFile(p.keyFile)
	digest := sha256.Sum256(bytes.Join([][]byte{cert, key}, []byte{0}))
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, digest, err
	}

	pair, err := tls.X509KeyPair(cert, key)
	if err != nil { // the error names neither file and contains nothing of the key
		return nil, digest, fmt.Errorf("%s and %s are not a valid certificate and key pair: %w", p.certFile, p.keyFile, err)
	}

	return &pair, digest, nil
}

// certificate implements tls.Config.GetCertificate.
func (p *certPair) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.now().Sub(p.checked) < certCheckInterval {
		return p.pair, nil
	}

	p.check()
	return p.pair, nil
}

// reload checks the files now, and logs again why they are not used. p may be nil.
func (p *certPair) reload() {
	if p == nil {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusal = ""
	p.check()
}

// check reads the files, and switches to them if they have changed and hold a usable pair. Otherwise the current pair
// stays in use, and each distinct problem is logged once. The caller holds the lock.
func (p *certPair) check() {
	p.checked = p.now()
	pair, digest, err := p.read()
	if digest == p.digest {
		p.refusal = ""
		return
	}

	// Don't replace a valid certificate with one that clients would refuse. If the current one is invalid too, there is
	// nothing to lose.
	if err == nil && checkValidity(p.pair, p.checked) == nil {
		err = checkValidity(pair, p.checked)
	}

	if err != nil {
		if err.Error() != p.refusal {
			p.log.Error("the new certificate of the REST API is invalid; the previous one stays in use", "error", err)
		}

		p.refusal = err.Error()
		return
	}

	p.pair = pair
	p.digest = digest
	p.refusal = ""
	p.log.Info("reloaded the certificate of the REST API",
		"subject", pair.Leaf.Subject.String(), "ends", pair.Leaf.NotAfter)
	if err := checkValidity(pair, p.checked); err != nil {
		p.log.Warn("clients refuse the new certificate of the REST API, like the previous one", "error", err)
	}
}

// chainOf returns the certificates of a pair that can be parsed, the server's first.
func chainOf(pair *tls.Certificate) (chain []*x509.Certificate) {
	for _, der := range pair.Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, cert)
		}
	}

	return chain
}

// checkValidity returns an error if a certificate of the chain has expired or is not valid yet.
func checkValidity(pair *tls.Certificate, now time.Time) error {
	for _, cert := range chainOf(pair) {
		if now.Before(cert.NotBefore) || !now.Before(cert.NotAfter) {
			return fmt.Errorf("the certificate of %s %s", cert.Subject, pki.ValidityProblem(cert, now))
		}
	}

	return nil
}

// expires returns when the first certificate of the chain in use expires. It returns the zero time if p is nil.
func (p *certPair) expires() time.Time {
	if p == nil {
		return time.Time{}
	}

	pair, _ := p.certificate(nil)
	return slices.MinFunc(chainOf(pair), func(a, b *x509.Certificate) int {
		return a.NotAfter.Compare(b.NotAfter)
	}).NotAfter
}

// warnings returns the problems with the API's certificate: new files that were rejected, and the first certificate in
// the chain that is invalid or expires soon. p may be nil.
func (p *certPair) warnings() (all []string) {
	if p == nil {
		return nil
	}

	pair, _ := p.certificate(nil) // reads the files again if they have changed
	p.mu.Lock()
	now := p.now()
	refusal := p.refusal
	p.mu.Unlock()
	if refusal != "" {
		all = append(all,
			fmt.Sprintf("--http-cert: %s is not used, and the previous certificate stays in use until the node restarts: %s",
				p.certFile, refusal))
	}

	for _, cert := range chainOf(pair) {
		if problem := pki.ValidityProblem(cert, now); problem != "" {
			return append(all,
				fmt.Sprintf("--http-cert: the certificate of %s in %s %s; put a new one there, which is used without a restart",
					cert.Subject, p.certFile, problem))
		}
	}

	return all
}

// logWarnings logs the node's warnings immediately and then once a day, until ctx ends.
func logWarnings(ctx context.Context, warnings func() []string, log *slog.Logger) {
	for range sleep.Every(ctx, day) {
		for _, w := range warnings() {
			log.Warn(w)
		}
	}
}

// tlsConfig returns the TLS configuration of the REST API.
func (p *certPair) tlsConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: p.certificate}
}

// webCertificate loads the certificate of the REST API. It returns nil if none is configured.
func (c config) webCertificate(log *slog.Logger) (*certPair, error) {
	if c.HTTPCert == "" {
		return nil, nil
	}

	return newCertPair(c.HTTPCert, c.HTTPKey, log)
}

// exposesPasswords reports whether passwords cross the network unencrypted: the REST API serves plain HTTP to other
// machines, and --public-url does not say that a proxy terminates TLS.
func (c config) exposesPasswords(at net.Addr) bool {
	return c.HTTPCert == "" && !strings.HasPrefix(c.PublicURL, "https://") && !isLoopback(at.String())
}
