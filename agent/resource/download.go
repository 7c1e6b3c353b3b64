package resource

import "errors"

type downloadError struct{ error }

func (e downloadError) Unwrap() error { return e.error }

// DownloadError marks err as the failure of a download, which makes the server retry the change. Don't use it for
// content that has arrived and is wrong. It returns nil for nil.
func DownloadError(err error) error {
	if err == nil {
		return nil
	}

	return downloadError{err}
}

// IsDownloadError reports whether err wraps a result of DownloadError.
func IsDownloadError(err error) bool { return errors.As(err, new(downloadError)) }
