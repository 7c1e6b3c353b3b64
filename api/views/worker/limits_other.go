//go:build !linux

package worker

import "errors"

func limitProcess() error { return errors.ErrUnsupported }
