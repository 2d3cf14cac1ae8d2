"""Compares the operations of weir's orderings on large meshes with those of METIS, which pymetis has given."""

import functools

import numpy as np
from scipy import sparse, spatial

import weir


def operations(A: sparse.sparray) -> float:
    column_counts = np.diff(weir.cholesky(A).L.indptr)
    return float((column_counts.astype(float) ** 2).sum())


def tetrahedral_laplacian() -> sparse.sparray:
    points = np.random.default_rng(0).uniform(-0.1, 1.1, (50_000, 3))
    pointers, neighbors = spatial.Delaunay(points).vertex_neighbor_vertices
    graph = sparse.csr_array((np.ones(len(neighbors)), neighbors, pointers))

    # The hull has unnaturally long edges.
    inside = np.flatnonzero(((points > 0) & (points < 1)).all(axis=1))
    graph = graph[inside][:, inside]
    return sparse.diags_array(graph.sum(axis=1) + 0.01) - graph


def test_tetrahedral_mesh_takes_about_the_operations_of_metis() -> None:
    metis_operations = 4.44e9
    A = tetrahedral_laplacian()
    assert operations(A) <= 1.4 * metis_operations

    # Constrained unknowns are often left in the matrix, as isolated nodes.
    constrained = sparse.block_diag([sparse.eye_array(1_000), A], format="csc")
    assert operations(constrained) <= 1.4 * metis_operations

    exact = np.arange(constrained.shape[0], dtype=float)
    np.testing.assert_allclose(weir.splu(constrained).solve(constrained @ exact), exact, atol=1e-6)


def test_seven_point_grid_takes_fewer_operations_than_with_metis() -> None:
    metis_operations = 47e9
    line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(48, 48))
    assert operations(functools.reduce(sparse.kronsum, [line] * 3)) <= 0.7 * metis_operations
