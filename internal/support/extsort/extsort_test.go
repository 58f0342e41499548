package extsort

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestSortsAtAnyMemoryLimitAndLeavesNoFile(t *testing.T) {
	for _, memory := range []int{1, 1000, 1 << 20} {
		dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 2))
		s := New(dir, memory)
		defer s.Close()
		var want []Key
		for range 2 {
			for range maxRuns * 2 / 3 {
				key := Key{random.Uint64N(64)<<58 | random.Uint64N(3), random.Uint64()}
				want = append(want, key)
				if err := s.Add(t.Context(), key, fmt.Append(nil, key)); err != nil {
					t.Fatal(err)
				}
			}
			var got []Key
			err := s.Each(t.Context(), func(key Key, data []byte) error {
				if got = append(got, key); string(data) != fmt.Sprint(key) {
					return fmt.Errorf("key %v has the data %q", key, data)
				}
				return nil
			})
			if slices.SortFunc(want, Key.Compare); err != nil || !slices.Equal(got, want) {
				t.Fatalf("memory %d: %d of %d items, or in the wrong order: %v", memory, len(got), len(want), err)
			}
		}
		if files, _ := os.ReadDir(dir); len(files) > 0 || len(s.ends) >= maxRuns {
			t.Errorf("memory %d: files %v, %d runs", memory, files, len(s.ends))
		}
	}
}

func TestAnUnusableDirectoryIsAnError(t *testing.T) {
	if err := New(filepath.Join(t.TempDir(), "absent"), 1).Add(t.Context(), Key{}, nil); err == nil {
		t.Error("no error")
	}
}
