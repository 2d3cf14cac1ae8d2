"""The bound of a single entry covers a part that an update has hidden behind a weak link."""

import numpy as np
import pytest
from scipy import sparse

import weir

VISIBLE = 1_500
HIDDEN = 8


@pytest.mark.filterwarnings("ignore::weir.WeirWarning")
@pytest.mark.parametrize("seed", range(10))
def test_bound_of_an_entry_covers_its_error(seed):
    rng = np.random.default_rng(seed)
    ends = np.repeat(np.arange(VISIBLE), 4), rng.integers(VISIBLE, size=4 * VISIBLE)
    links = sparse.coo_array((np.ones(4 * VISIBLE), ends), shape=(VISIBLE, VISIBLE))
    links = links + links.T
    visible = sparse.diags_array(links.sum(axis=1) + 1) - links
    clique = np.triu(rng.integers(1, 3, (HIDDEN, HIDDEN)), 1)
    clique = clique + clique.T
    unlinked = sparse.block_diag([visible, np.diag(clique.sum(axis=1)) - clique], format="csr")
    x = rng.integers(-3, 4, VISIBLE)

    def system(weight, potential):
        """All numbers are exact, so the clique has exactly this potential."""
        link = sparse.coo_array(([weight, -weight], ([VISIBLE, VISIBLE], [VISIBLE, 0])), shape=unlinked.shape)
        return unlinked + link, np.r_[visible @ x, weight * (potential - x[0]), np.zeros(HIDDEN - 1)]

    live = weir.live(*system(1.0, 0))
    np.testing.assert_allclose(live.x[:VISIBLE], x, atol=1e-6)
    live.update(*system(-(2.0 ** -int(rng.integers(36, 42))), 1_000))

    entry = live.entries([VISIBLE])
    assert abs(entry.values[0] - 1_000) <= entry.error_bounds[0]
