// Package rabbitauth lets RabbitMQ use the policy of package bus, through its plugin
// rabbitmq_auth_backend_http. It is a package of its own so that agents contain no HTTP server.
package rabbitauth

import (
	"errors"
	"io"
	"log/slog"
	"net/http"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/internal/limits"
)

// maxForm is the maximum size of a request's body in bytes.
const maxForm = 16 << 10

// Handler answers the requests of the plugin: POST /user, /vhost, /resource and /topic. Use http.StripPrefix
// to mount it below a path. Only the broker should be able to reach it, as it tells anyone whether a password
// is valid. log may be nil.
func Handler(policy *bus.Policy, log *slog.Logger) http.Handler {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}

	mux := http.NewServeMux()
	bounds := limits.Default()

	// That machines declare to enroll, by token.
	queues := limits.NewRates(bounds.LoginsPerUser, bounds.ConnectionsPerToken)
	handle := func(pattern string, allowed func(r *http.Request) bool) {
		mux.HandleFunc("POST "+pattern, func(w http.ResponseWriter, r *http.Request) {
			r.Body = http.MaxBytesReader(w, r.Body, maxForm)
			if err := r.ParseForm(); err != nil {
				http.Error(w, "the body is not a form, or too large", http.StatusBadRequest)
				return
			}

			if declares(r) && queues.Take(r.PostForm.Get("username"), 1) > 0 {
				// RabbitMQ refuses the declaration, but does not remember that for its next attempt.
				http.Error(w, "too many queues of this user", http.StatusTooManyRequests)
				return
			}

			text := "deny"
			if allowed(r) {
				text = "allow"
			}

			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			if _, err := io.WriteString(w, text); err != nil {
				log.DebugContext(r.Context(), "answer to RabbitMQ not sent", "error", err)
			}
		})
	}

	handle("/user", func(r *http.Request) bool {
		_, err := policy.AuthenticateRepeated(r.Context(), r.PostForm.Get("username"), r.PostForm.Get("password"))
		switch {
		case errors.Is(err, bus.ErrLogin):
			log.WarnContext(r.Context(), "bus login refused", "error", err)
		case err != nil:
			log.ErrorContext(r.Context(), "bus login not checked", "error", err)
		}

		return err == nil
	})

	handle("/vhost", func(r *http.Request) bool {
		_, ok := identity(r)
		return ok && r.PostForm.Get("vhost") == "/"
	})

	handle("/resource", func(r *http.Request) bool { return allow(r, bus.Resource(r.PostForm.Get("resource"))) })
	handle("/topic", func(r *http.Request) bool { return allow(r, bus.ResourceTopic) })
	return mux
}

// declares reports whether r asks if a user may declare a queue.
func declares(r *http.Request) bool {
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
