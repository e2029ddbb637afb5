package simulate

import (
	"slices"
)

// maxShrinkRuns limits the number of runs in one call to Shrink.
const maxShrinkRuns = 200

// Shrink searches for a smaller fault schedule on which the seed still fails the same check. It
// removes halves of the schedule, then smaller parts, and finally single faults. It returns the
// report of the smallest failing schedule, which is failed itself if no fault can be removed. If
// progress is not nil, it is called after each run with the number of remaining faults.
func Shrink(cfg Config, failed *Report, progress func(faults int)) (*Report, error) {
	if !failed.Failed() {
		return failed, nil
	}

	check := failed.Failures[0].Check
	best := failed
	numbers := numbersOf(failed.Schedule)
	runs := 0

	try := func(numbers []int) (bool, error) {
		runs++
		cfg.Only = numbers
		r, err := Run(cfg)
		if err != nil {
			return false, err
		}
		if !slices.ContainsFunc(r.Failures, func(f Failure) bool { return f.Check == check }) {
			return false, nil
		}
		best = r
		return true, nil
	}

	for part := (len(numbers) + 1) / 2; part > 0 && runs < maxShrinkRuns; {
		smaller := false
		for at := 0; at < len(numbers) && runs < maxShrinkRuns; {
			// The slice must not be nil, which would select all faults.
			rest := append([]int{}, numbers[:at]...)
			rest = append(rest, numbers[min(at+part, len(numbers)):]...)
			ok, err := try(rest)
			if err != nil {
				return nil, err
			}

			if ok {
				numbers = rest
				smaller = true
			} else {
				at += part
			}
			if progress != nil {
				progress(len(numbers))
			}
		}

		// Single faults are tried again until none of them can be removed.
		switch {
		case part > 1:
			part = (part + 1) / 2
		case !smaller:
			part = 0
		}
	}
	return best, nil
}

func numbersOf(faults []Fault) []int {
	numbers := []int{}
	for _, f := range faults {
		numbers = append(numbers, f.Number)
	}
	return numbers
}
