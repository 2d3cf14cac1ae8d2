"""Live PageRank: the ranks of a graph that gains and loses nodes and edges."""

from weir._pagerank.construction import pagerank
from weir._pagerank.ranks import PageRank, TopRanks

__all__ = ["PageRank", "TopRanks", "pagerank"]
