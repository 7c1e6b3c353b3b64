package client

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// StoredError means that the server stored a request to run it after approval or at a scheduled time. Nothing has
// changed yet. Don't repeat the request; follow it with [Client.GetStoredRequest].
type StoredError struct {
	Request model.StoredRequest
}

// Error says that nothing was done yet, and why.
func (e *StoredError) Error() string {
	return fmt.Sprintf("nothing has changed yet: the write is stored as request %s: %s",
		e.Request.ID, strings.Join(e.Request.Reasons, "; "))
}

// storedError returns the *StoredError for a response with the status 202.
func storedError(body []byte) error {
	var e StoredError
	if err := json.Unmarshal(body, &e.Request); err != nil {
		return fmt.Errorf("the write was stored to run later, but the response is unreadable: %w", err)
	}

	return &e
}
