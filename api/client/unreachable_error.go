package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
)

// UnreachableError means that no response arrived, because the connection was refused or broke. If it broke, the
// request may still have taken effect.
type UnreachableError struct {
	URL string
	Err error
}

// Error returns the address, the cause, and possibly a hint.
func (e *UnreachableError) Error() string {
	cause := e.Err
	if request := (*url.Error)(nil); errors.As(cause, &request) {
		cause = request.Err // without the address again
	}

	message := fmt.Sprintf("the API at %s cannot be reached: %s", e.URL, cause)
	if hint := hintFor(e.Err); hint != "" {
		message += ": " + hint
	}

	return message
}

// Unwrap returns the cause.
func (e *UnreachableError) Unwrap() error { return e.Err }

// errWantsTLS is the error for a request without TLS to a port with TLS.
var errWantsTLS = errors.New("it speaks HTTPS only")

// hintFor returns advice on fixing a common network or TLS error, or "" if it has none.
func hintFor(err error) string {
	var invalid x509.CertificateInvalidError
	var dns *net.DNSError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "if you use your own certificate authority, put its certificate in a file that this user can read, and set " +
			"SSL_CERT_FILE=/path/ca.pem"
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "look at this machine's clock; if it is right, the server needs another certificate"
	case errors.As(err, new(x509.HostnameError)):
		return "use a name that the certificate has"
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, new(tls.RecordHeaderError)):
		return "it speaks plain HTTP: begin the address with http://"
	case errors.Is(err, errWantsTLS):
		return "begin the address with https://"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "nothing listens there: is the server running, and the address right?"
	case errors.As(err, &dns) && dns.IsNotFound:
		return "is the name right?"
	}

	return ""
}

// wantsTLS reports whether this is how Go's TLS server responds to a request without TLS.
func wantsTLS(resp *http.Response, b []byte) bool {
	return resp.StatusCode == http.StatusBadRequest && resp.Request.URL.Scheme == "http" &&
		strings.HasPrefix(string(b), "Client sent an HTTP request to an HTTPS server")
}
