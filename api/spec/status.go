package spec

import (
	"net/http"

	"github.com/muster-hq/muster/fsm/model"
)

// statuses returns the HTTP status of each error code (contract section 1.5).
func statuses() map[model.Code]int {
	return map[model.Code]int{
		model.Invalid:         http.StatusBadRequest,
		model.Unauthenticated: http.StatusUnauthorized,
		model.Reauthenticate:  http.StatusUnauthorized,
		model.Forbidden:       http.StatusForbidden,
		model.NotFound:        http.StatusNotFound,
		model.Conflict:        http.StatusConflict,
		model.Gone:            http.StatusGone,
		model.Changed:         http.StatusPreconditionFailed,
		model.TooLarge:        http.StatusRequestEntityTooLarge,
		model.Unimplemented:   http.StatusNotImplemented,
		model.Unavailable:     http.StatusServiceUnavailable,
		model.Unknown:         http.StatusGatewayTimeout,
	}
}

// StatusOf returns the HTTP status of an error code.
func StatusOf(code model.Code) int {
	if status, ok := statuses()[code]; ok {
		return status
	}

	return http.StatusInternalServerError
}

// CodeOf returns the error code of an HTTP status, for responses without a code, such as a proxy's.
func CodeOf(status int) model.Code {
	for code, of := range statuses() {
		if of == status && code != model.Reauthenticate {
			return code
		}
	}

	switch {
	case status == http.StatusBadGateway: // the node may have failed after it committed the request
		return model.Unknown
	case status >= 500 || status < 400:
		return model.Internal
	}

	return model.Invalid
}
