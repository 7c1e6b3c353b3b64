//go:build !linux

package storage

import "os"

// beginFlush does nothing: only Linux can start writing part of a file to disk without waiting.
func beginFlush(*os.File, int64, int64) {}
