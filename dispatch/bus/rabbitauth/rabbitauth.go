// Package rabbitauth lets RabbitMQ enforce the access policy of package bus, through the plugin
// rabbitmq_auth_backend_http. It is a separate package so that agents do not link an HTTP server.
package rabbitauth

import (
	"cmp"
	"errors"
	"io"
	"log/slog"
	"net/http"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/internal/limits"
)

// maxForm is the maximum size of a request's body in bytes.
const maxForm = 16 << 10

// Handler serves the plugin's requests: POST /user, /vhost, /resource and /topic. Use http.StripPrefix to mount it
// below a path. Only the broker should be able to reach it, because it tells any caller whether a password is valid.
// log may be nil.
func Handler(policy *bus.Policy, log *slog.Logger) http.Handler {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))

	bounds := limits.Default()
	b := &backend{policy: policy, log: log, queues: limits.NewRates(bounds.LoginsPerUser, bounds.ConnectionsPerToken)}

	mux := http.NewServeMux()
	mux.Handle("POST /user", b.handler(b.canLogIn))
	mux.Handle("POST /vhost", b.handler(canUseVhost))
	mux.Handle("POST /resource", b.handler(canUseResource))
	mux.Handle("POST /topic", b.handler(canUseTopic))
	return mux
}

// backend holds the state that the endpoints share.
type backend struct {
	policy *bus.Policy
	log    *slog.Logger
	queues *limits.Rates // queue declarations by user, which RabbitMQ itself does not limit
}

// handler returns an endpoint that parses the plugin's form, and responds with "allow" or "deny" as isAllowed decides.
func (b *backend) handler(isAllowed func(r *http.Request) bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		if err := r.ParseForm(); err != nil {
			http.Error(w, "the body is not a form, or too large", http.StatusBadRequest)
			return
		}

		if isQueueDeclaration(r) && b.queues.Take(r.PostForm.Get("username"), 1) > 0 {
			// RabbitMQ would cache "deny". It does not cache an error, so the machine can try again.
			http.Error(w, "too many queues of this user", http.StatusTooManyRequests)
			return
		}

		verdict := "deny"
		if isAllowed(r) {
			verdict = "allow"
		}

		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if _, err := io.WriteString(w, verdict); err != nil {
			b.log.DebugContext(r.Context(), "answer to RabbitMQ not sent", "error", err)
		}
	}
}

func (b *backend) canLogIn(r *http.Request) bool {
	_, err := b.policy.AuthenticateRepeated(r.Context(), r.PostForm.Get("username"), r.PostForm.Get("password"))
	switch {
	case errors.Is(err, bus.ErrLogin):
		b.log.WarnContext(r.Context(), "bus login refused", "error", err)
	case err != nil:
		b.log.ErrorContext(r.Context(), "bus login not checked", "error", err)
	}

	return err == nil
}

func canUseVhost(r *http.Request) bool {
	_, ok := identity(r)
	return ok && r.PostForm.Get("vhost") == "/"
}

func canUseResource(r *http.Request) bool { return allow(r, bus.Resource(r.PostForm.Get("resource"))) }

func canUseTopic(r *http.Request) bool { return allow(r, bus.ResourceTopic) }

// isQueueDeclaration reports whether r asks if a user may declare a queue.
func isQueueDeclaration(r *http.Request) bool {
	return r.PostForm.Get("resource") == string(bus.ResourceQueue) && r.PostForm.Get("permission") == string(bus.Configure)
}

// identity returns the user that a request is about. It is never the orchestrator, whose logins RabbitMQ
// checks itself.
func identity(r *http.Request) (bus.Identity, bool) {
	id, ok := bus.ParseUser(r.PostForm.Get("username"))
	return id, ok && id.Role != bus.RoleOrchestrator
}

func allow(r *http.Request, res bus.Resource) bool {
	id, ok := identity(r)
	f := r.PostForm
	return ok && f.Get("vhost") == "/" &&
		bus.Allow(id, bus.Permission(f.Get("permission")), res, f.Get("name"), f.Get("routing_key"))
}
