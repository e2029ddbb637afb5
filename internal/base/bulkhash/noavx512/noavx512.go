package noavx512

import "os"

const variable = "BLAKE3_DISABLE_AVX512"

var previous, wasSet = os.LookupEnv(variable)

func init() {
	_ = os.Setenv(variable, "1") // If this fails, hashes are still correct.
}

// RestoreEnvironment undoes the change to the environment. It must be called after the library has been
// initialized.
func RestoreEnvironment() {
	if wasSet {
		_ = os.Setenv(variable, previous)
	} else {
		_ = os.Unsetenv(variable)
	}
}
