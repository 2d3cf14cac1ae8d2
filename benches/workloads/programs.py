"""Workloads of real packages that solve sequences of sparse systems.

Each function prepares its input, and returns a function that runs the application and returns its
result. The grids, the water network and the pose graph come with the packages in requirements.txt.
The other inputs are generated.
"""

from importlib import resources
from unittest import mock

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

WORKLOADS = {}
ILL_CONDITIONED = "openmdao_beam", "sklearn_lle"
"""Even SciPy's solutions have large residuals in these workloads."""
SENSITIVE_TO_ROUNDING = ("openmdao_beam",)
"""The optimizer stops before it converges, so its result differs between solvers."""


def workload(function):
    WORKLOADS[function.__name__] = function
    return function


@workload
def pandapower_series():
    """AC power flow of 2,869 buses for 24 hours, each started from the previous one."""
    import pandapower as pp
    from pandapower.networks import case2869pegase

    net = case2869pegase()
    pp.runpp(net, lightsim2grid=False)  # Compiles the Numba functions.

    def run():
        random = np.random.default_rng(0)
        voltages = []
        for hour in range(24):
            level = 0.95 + 0.05 * np.cos(hour * np.pi / 12)
            net.load["scaling"] = level * random.normal(1, 0.01, len(net.load))
            net.gen["scaling"] = level
            net.sgen["scaling"] = level
            pp.runpp(net, init="results" if hour else "dc", lightsim2grid=False)
            voltages.append(net.res_bus.vm_pu.to_numpy().copy())
        return voltages

    return run


@workload
def pandapower_outages():
    """AC contingency analysis of 30 lines in a grid of 1,354 buses."""
    import pandapower as pp
    from pandapower.contingency import run_contingency
    from pandapower.networks import case1354pegase

    net = case1354pegase()
    pp.runpp(net, lightsim2grid=False)
    cases = {"line": {"index": net.line.index[::59].to_numpy()}}
    return lambda: run_contingency(net, cases, write_to_net=False, lightsim2grid=False)["bus"]["min_vm_pu"]


@workload
def pypsa_snapshots():
    """AC power flow of 1,354 buses for 24 snapshots."""
    import pandas
    import pypsa
    from pandapower.converter.pypower import to_ppc
    from pandapower.networks import case1354pegase

    case = to_ppc(case1354pegase(), init="flat")
    network = pypsa.Network()
    tables = {"bus": case["bus"][:, :13], "gen": case["gen"][:, :21], "branch": case["branch"][:, :13].real}
    network.import_from_pypower_ppc({"version": "2", "baseMVA": case["baseMVA"], **tables}, overwrite_zero_s_nom=1e3)

    network.set_snapshots(range(24))
    levels = np.random.default_rng(0).normal(1, 0.02, (24, len(network.loads)))
    network.loads_t.p_set = pandas.DataFrame(levels, network.snapshots, network.loads.index) * network.loads.p_set

    def run():
        assert network.pf()["converged"].all(axis=None)
        return network.buses_t.v_mag_pu.to_numpy().copy()

    return run


@workload
def wntr_hydraulics():
    """Pressure-driven hydraulics of a water network of 959 junctions for 12 hours."""
    import wntr

    def run():
        network = wntr.network.WaterNetworkModel(str(resources.files("wntr") / "library/networks/ky4.inp"))
        network.options.time.duration = 12 * 3600
        network.options.hydraulic.demand_model = "PDD"
        return wntr.sim.WNTRSimulator(network).run_sim(convergence_error=True).node["head"].to_numpy()

    return run


@workload
def fipy_diffusion():
    """30 implicit steps of diffusion on 120 × 120 cells. FiPy factorizes the same matrix in each."""
    import fipy

    mesh = fipy.Grid2D(nx=120, ny=120)

    def run():
        u = fipy.CellVariable(mesh=mesh, value=0.0)
        u.constrain(1.0, mesh.facesLeft)
        equation = fipy.TransientTerm() == fipy.DiffusionTerm(1.0)
        for _ in range(30):
            equation.solve(u, dt=10.0, solver=fipy.LinearLUSolver())
        return u.value

    return run


@workload
def fipy_cahn_hilliard():
    """20 growing steps of phase separation on 60 × 60 cells, as two coupled equations."""
    import fipy

    mesh = fipy.Grid2D(nx=60, ny=60, dx=0.25, dy=0.25)

    def run():
        phi = fipy.CellVariable(mesh=mesh, value=np.random.default_rng(0).normal(0.5, 0.1, 3600))
        mu = fipy.CellVariable(mesh=mesh)
        slope = phi * (1 - phi) * (1 - 2 * phi)
        curvature = 1 - 6 * phi * (1 - phi)

        transport = fipy.TransientTerm(var=phi) == fipy.DiffusionTerm(1.0, var=mu)
        potential = fipy.ImplicitSourceTerm(1.0, var=mu) == (
            fipy.ImplicitSourceTerm(curvature, var=phi) - curvature * phi + slope - fipy.DiffusionTerm(1.0, var=phi)
        )
        equations = transport & potential

        for step in range(20):
            equations.solve(dt=0.01 * 1.4**step, solver=fipy.LinearLUSolver())
        return phi.value

    return run


@workload
def skfem_navier_stokes():
    """Newton's method with continuation for a lid-driven cavity: a saddle point system."""
    import skfem
    from skfem.helpers import ddot, div, dot, grad, mul

    velocity = skfem.Basis(skfem.MeshTri().refined(5), skfem.ElementVector(skfem.ElementTriP2()))
    pressure = velocity.with_element(skfem.ElementTriP1())

    viscous = skfem.BilinearForm(lambda u, v, _: ddot(grad(u), grad(v))).assemble(velocity)
    B = skfem.BilinearForm(lambda u, q, _: -div(u) * q).assemble(velocity, pressure)
    convection = skfem.BilinearForm(lambda u, v, w: dot(mul(grad(u), w.flow) + mul(grad(w.flow), u), v))

    n = velocity.N
    fixed = np.append(velocity.get_dofs().all(), n)

    def run():
        x = np.zeros(n + pressure.N)
        x[velocity.get_dofs(lambda point: point[1] == 1).all("u^1")] = 1
        for reynolds in np.repeat([100, 400], 4):
            C = convection.assemble(velocity, flow=x[:n])
            J = sparse.bmat([[viscous / reynolds + C, B.T], [B, None]], "csr")
            residual = J @ x - np.append(C @ x[:n] / 2, pressure.zeros())
            x -= skfem.solve(*skfem.condense(J, residual, D=fixed))
        return x

    return run


@workload
def skfem_obstacle():
    """An active set method for a membrane on an obstacle. A few rows change in each step."""
    import skfem
    from skfem.models import laplace, unit_load

    basis = skfem.Basis(skfem.MeshTri().refined(7), skfem.ElementTriP1())
    K = laplace.assemble(basis)
    load = -10 * unit_load.assemble(basis)
    boundary = basis.get_dofs().all()
    floor = -0.2 - 0.1 * basis.doflocs[0]

    def run():
        contact = np.zeros(basis.N, bool)
        while True:
            fixed = np.union1d(boundary, np.flatnonzero(contact))
            u = skfem.solve(*skfem.enforce(K, load, x=np.where(contact, floor, 0), D=fixed))
            previous = contact
            contact = np.where(previous, K @ u - load > 0, u < floor)
            if np.array_equal(previous, contact):
                return u

    return run


def brusselator(method):
    from scipy.integrate import solve_ivp

    n = 40
    ring = sparse.diags([1, 1, -2, 1, 1], [1 - n, -1, 0, 1, n - 1], (n, n), dtype=float)
    L = (0.02 * n**2 * sparse.kronsum(ring, ring)).tocsr()
    x, y = np.mgrid[0 : 1 : n * 1j, 0 : 1 : n * 1j].reshape(2, -1)
    start = np.append(22 * (y * (1 - y)) ** 1.5, 27 * (x * (1 - x)) ** 1.5)

    def rate(_, state):
        u, v = state.reshape(2, -1)
        return np.append(1 + u * u * v - 4.4 * u + L @ u, 3.4 * u - u * u * v + L @ v)

    def jacobian(_, state):
        u, v = state.reshape(2, -1)
        uv = 2 * u * v
        uu = sparse.diags(u * u)
        return sparse.bmat([[L + sparse.diags(uv - 4.4), uu], [sparse.diags(3.4 - uv), L - uu]], "csc")

    return lambda: solve_ivp(rate, (0, 6), start, method, jac=jacobian).y[:, -1]


@workload
def scipy_bdf():
    """A reaction-diffusion system on 40 × 40 points, integrated by BDF."""
    return brusselator("BDF")


@workload
def scipy_radau():
    """The same by Radau, which alternates between a real and a complex matrix."""
    return brusselator("Radau")


@workload
def scipy_interior_point():
    """A production plan over 150 periods, by SciPy's interior point method on the normal equations."""
    from scipy.optimize import linprog

    random = np.random.default_rng(0)
    periods = 150
    products = 20
    n = periods * products

    stock = sparse.kron(sparse.eye(periods, k=-1) - sparse.eye(periods), sparse.eye(products))
    usage = sparse.random(5, products, 0.5, random_state=0)
    machines = sparse.kron(sparse.eye(periods), usage)

    problem = {
        "c": np.append(random.uniform(1, 3, n), np.full(n, 0.1)),
        "A_eq": sparse.hstack([sparse.eye(n), stock]),
        "b_eq": random.uniform(0, 10, n) * (np.arange(n) >= 3 * products),
        "A_ub": sparse.hstack([machines, sparse.csr_matrix(machines.shape)]),
        "b_ub": 5.5 * machines @ np.ones(n),
    }
    options = {"sparse": True, "presolve": False}
    return lambda: linprog(**problem, method="interior-point", options=options).fun


@workload
def pymoto_topology():
    """30 steps of SIMP topology optimization of a cantilever of 100 × 50 elements."""
    with mock.patch("matplotlib.use"):  # pyMOTO selects a backend that needs a display.
        import pymoto

    domain = pymoto.VoxelDomain(100, 50)
    clamped = domain.get_dofnumber(domain.nodes[0, :], ndof=2).ravel()
    force = np.zeros(2 * domain.nnodes)
    force[2 * domain.nodes[-1, 25] + 1] = 1

    def run():
        density = pymoto.Signal("density", np.full(domain.nel, 0.5))
        with pymoto.Network() as network:
            filtered = pymoto.DensityFilter(domain, radius=2)(density)
            stiffness = pymoto.MathExpression("1e-9 + inp0^3")(filtered)
            K = pymoto.AssembleStiffness(domain, bc=clamped)(stiffness)
            u = pymoto.LinSolve(solver=pymoto.solvers.SolverSparseLU())(K, force)
            compliance = pymoto.EinSum("i,i->")(u, force)
        pymoto.minimize_oc(density, compliance, network, maxit=30, verbosity=0)
        return density.state

    return run


@workload
def bw2calc_monte_carlo():
    """15 samples of a life cycle assessment. The supply chain is generated: 8,000 products, a few used by most."""
    import bw2calc
    import bw_processing as bwp

    random = np.random.default_rng(0)
    n = 8000
    products = np.arange(n)

    consumers = np.repeat(products, 10)
    nearby = (consumers + random.integers(1, 30, consumers.size)).clip(max=n - 1)
    suppliers = np.where(random.random(consumers.size) < 0.5, nearby, random.zipf(1.5, consumers.size) * 37 % n)
    amounts = random.lognormal(-4.5, 1.5, consumers.size).clip(max=0.3)
    package = bwp.create_datapackage()

    def add(matrix, rows, columns, values, **more):
        indices = np.array(list(zip(rows, columns)), bwp.INDICES_DTYPE)
        package.add_persistent_vector(matrix=matrix, indices_array=indices, data_array=values, **more)

    uncertainties = [(2, np.log(amount), 0.2, np.nan, np.nan, np.nan, False) for amount in amounts]
    lognormal = np.array(uncertainties, bwp.UNCERTAINTY_DTYPE)
    inputs = {"flip_array": np.ones(amounts.size, bool), "distributions_array": lognormal}
    add("technosphere_matrix", products, products, np.ones(n))
    add("technosphere_matrix", suppliers, consumers, amounts, **inputs)
    add("biosphere_matrix", np.full(n, n), products, random.random(n))
    add("characterization_matrix", [n], [n], np.ones(1))

    def run():
        lca = bw2calc.LCA({5: 1}, data_objs=[package], use_distributions=True, seed_override=1)
        lca.lci()
        lca.lcia()
        return [lca.score for _ in zip(range(14), lca)]

    return run


@workload
def openpnm_clogging():
    """Flow through 18³ pores while the five busiest throats clog in each of 15 steps. Entries are near 1e-14."""
    import openpnm

    network = openpnm.network.Cubic([18, 18, 18], spacing=1e-4)
    phase = openpnm.phase.Phase(network=network)

    def run():
        phase["throat.hydraulic_conductance"] = np.random.default_rng(0).lognormal(-32, 1.5, network.Nt)
        rates = []
        for _ in range(15):
            flow = openpnm.algorithms.StokesFlow(network=network, phase=phase)
            flow.set_value_BC(network.pores("left"), 2e5)
            flow.set_value_BC(network.pores("right"), 1e5)
            flow.run(solver=openpnm.solvers.ScipySpsolve())
            rates.append(flow.rate(pores=network.pores("left"))[0])

            busiest = np.argsort(flow.rate(throats=network.Ts, mode="single"))[-5:]
            phase["throat.hydraulic_conductance"][busiest] *= 1e-3
        return rates

    return run


@workload
def qutip_sweep():
    """Steady states of a driven cavity with an atom for 15 detunings: complex systems."""
    import qutip

    a = qutip.destroy(30) & qutip.qeye(2)
    atom = qutip.qeye(30) & qutip.destroy(2)
    coupling = a.dag() * atom + atom.dag() * a + 0.6 * (a + a.dag())

    def photons(detuning):
        H = detuning * (a.dag() * a + atom.dag() * atom) + coupling
        return qutip.expect(a.dag() * a, qutip.steadystate(H, [0.6 * a, 0.3 * atom], solver="spsolve"))

    return lambda: [photons(detuning) for detuning in np.linspace(-2, 2, 15)]


@workload
def pybaselines_whittaker():
    """The baseline of an image of 80 × 80 pixels by reweighted smoothing. Only the diagonal changes."""
    from pybaselines import Baseline2D

    x, y = np.mgrid[0:1:80j, 0:1:80j]
    image = 5 * np.exp(-200 * ((x - 0.4) ** 2 + (y - 0.6) ** 2)) + np.sin(2 * x + y)
    image += np.random.default_rng(0).normal(0, 0.05, image.shape)
    return lambda: Baseline2D().arpls(image, lam=1e4, num_eigens=None, max_iter=15)[0]


@workload
def graphslam_growing():
    """A pose graph that grows from 500 to 800 poses, with one Gauss-Newton step after every 25."""
    from graphslam.edge.edge_odometry import EdgeOdometry
    from graphslam.graph import Graph
    from graphslam.pose.se2 import PoseSE2
    from graphslam.vertex import Vertex

    edges = []
    odometry = {}
    for line in (resources.files("gtsam") / "Data/w10000.graph").read_text().splitlines():
        fields = line.split()
        if not fields or fields[0] != "EDGE2":
            continue
        i, j = map(int, fields[1:3])
        if max(i, j) >= 800:
            continue

        x, y, angle = map(float, fields[3:6])
        motion = PoseSE2([x, y], angle)
        edges.append((i, j, motion))
        if abs(i - j) == 1:
            odometry[max(i, j)] = motion if i < j else motion.inverse

    def run():
        vertices = [Vertex(0, PoseSE2.identity())]
        for size in range(500, 801, 25):
            for i in range(len(vertices), size):
                vertices.append(Vertex(i, vertices[-1].pose + odometry[i]))
            known = [EdgeOdometry([i, j], np.eye(3), motion) for i, j, motion in edges if max(i, j) < size]
            Graph(known, vertices).optimize(max_iter=1, verbose=False)
        return [vertex.pose.position for vertex in vertices]

    return run


@workload
def networkx_current_flow():
    """Current-flow closeness in a graph of 1,500 nodes: one factorization, and a solve for each node."""
    import networkx as nx

    graph = nx.convert_node_labels_to_integers(nx.grid_2d_graph(30, 50))
    return lambda: [value for _, value in sorted(nx.current_flow_closeness_centrality(graph).items())]


@workload
def quantecon_policies():
    """Policy iteration for saving under income risk, with 10,500 states. Fewer rows change in each step."""
    import quantecon

    income = quantecon.markov.tauchen(7, 0.9, 0.1)
    assets = np.linspace(0, 20, 1500)
    moves = np.arange(-20, 21, 2)

    now, level, move = (grid.ravel() for grid in np.meshgrid(np.arange(1500), np.arange(7), moves, indexing="ij"))
    allowed = (now + move >= 0) & (now + move < 1500)
    now = now[allowed]
    level = level[allowed]
    move = move[allowed]
    later = now + move

    utility = np.log(1.03 * assets[now] + np.exp(income.state_values[level]) - assets[later])
    targets = (7 * later[:, None] + np.arange(7)).ravel()
    Q = sparse.csr_matrix((income.P[level].ravel(), targets, 7 * np.arange(now.size + 1)))
    states = 7 * now + level
    actions = (move + 20) // 2

    def run():
        return quantecon.markov.DiscreteDP(utility, Q, 0.96, states, actions).solve("policy_iteration").v

    run()  # Compiles the Numba functions.
    return run


@workload
def simpeg_resistivity():
    """Five steps of gradient descent for a 3-D resistivity survey with ten sources."""
    import discretize
    import pymatsolver
    from simpeg import maps
    from simpeg.electromagnetics.static import resistivity as dc

    widths = [(5, 4, -1.5), (5, 14), (5, 4, 1.5)]
    mesh = discretize.TensorMesh([widths, widths, [(5, 4, -1.5), (5, 10)]], "CCN")

    line = np.c_[np.linspace(-30, 30, 13), np.zeros((13, 2))]
    receivers = [dc.receivers.Dipole(line[i + 2 : -1], line[i + 3 :]) for i in range(10)]
    sources = [dc.sources.Dipole([receiver], line[i], line[i + 1]) for i, receiver in enumerate(receivers)]

    def run():
        solver = pymatsolver.wrap_direct(linalg.splu, factorize=True)
        simulation = dc.Simulation3DNodal(mesh, survey=dc.Survey(sources), sigmaMap=maps.ExpMap(mesh), solver=solver)
        model = np.full(mesh.n_cells, -4.0)
        is_anomaly = np.linalg.norm(mesh.cell_centers - [0, 0, -15], axis=1) < 12
        observed = simulation.dpred(model + is_anomaly)

        for _ in range(5):
            fields = simulation.fields(model)
            gradient = simulation.Jtvec(model, (simulation.dpred(model, fields) - observed) / observed**2, fields)
            model = model - 0.1 * gradient / abs(gradient).max()
        return model

    return run


@workload
def openmdao_beam():
    """20 iterations of sizing a cantilever of 100 elements for five load cases, with adjoint gradients."""
    import openmdao.api as om
    from openmdao.test_suite.test_examples.beam_optimization.multipoint_beam_group import MultipointBeamGroup

    def run():
        group = MultipointBeamGroup(E=1.0, L=1.0, b=0.1, volume=0.01, num_elements=100, num_cp=10, num_load_cases=5)
        problem = om.Problem(model=group, reports=False)
        problem.driver = om.ScipyOptimizeDriver(optimizer="SLSQP", maxiter=20, disp=False)
        problem.setup()
        problem.run_driver()
        return problem["interp.h"].copy()

    return run


def bumpy_sphere(subdivisions):
    import trimesh

    mesh = trimesh.creation.icosphere(subdivisions)
    x, y, z = mesh.vertices.T
    radius = 1 + 0.2 * np.sin(4 * x) * np.cos(3 * y) + 0.1 * np.sin(7 * z + x)
    return np.array(mesh.vertices) * radius[:, None] * [1.4, 1.0, 0.8], np.array(mesh.faces)


@workload
def lapy_geodesics():
    """Geodesic distances from three vertices by the heat method. Its Poisson problem has no boundary."""
    from lapy import TriaMesh, diffgeo, heat

    mesh = TriaMesh(*bumpy_sphere(5))
    return lambda: [diffgeo.compute_geodesic_f(mesh, heat.diffusion(mesh, [k], m=1.0)) for k in (0, 500, 7000)]


@workload
def sklearn_lle():
    """Locally linear embedding of 6,000 points: eigsh in shift-invert mode at 0, on a singular matrix."""
    from sklearn.datasets import make_swiss_roll
    from sklearn.manifold import LocallyLinearEmbedding

    points = make_swiss_roll(6_000, noise=0.1, random_state=0)[0]
    return lambda: abs(LocallyLinearEmbedding(n_neighbors=12, random_state=0).fit_transform(points))


@workload
def spreg_lag():
    """Maximum likelihood for a spatial lag model of 900 regions, with log-determinants from `splu(A).U`."""
    import libpysal
    import spreg

    weights = libpysal.weights.lat2W(30, 30, rook=False)
    weights.transform = "r"

    random = np.random.default_rng(0)
    X = random.normal(size=(900, 3))
    noisy = X @ [1, -0.5, 0.3] + random.normal(size=900)
    y = linalg.spsolve(sparse.identity(900, format="csr") - 0.6 * weights.sparse, noisy)[:, None]

    def run():
        model = spreg.ML_Lag(y, X, weights, method="LU", spat_impacts=None)
        return [model.betas.ravel(), model.std_err]

    return run


@workload
def integrate_bvp():
    """Continuation of a boundary layer flow in 40 steps with `solve_bvp`, on 2,000 nodes."""
    from scipy.integrate import solve_bvp

    def run():
        x = np.linspace(0, 10, 2000)
        y = np.array([x - 1 + np.exp(-x), 1 - np.exp(-x), np.exp(-x)])
        shear = []
        for beta in np.linspace(1, -0.18, 40):
            result = solve_bvp(
                lambda x, f, beta=beta: np.array([f[1], f[2], -f[0] * f[2] - beta * (1 - f[1] ** 2)]),
                lambda start, end: np.array([start[0], start[1], end[1] - 1]),
                x,
                y,
                tol=1e-6,
                max_nodes=20_000,
            )
            x = result.x
            y = result.y
            shear.append(y[2, 0])
        return shear

    return run


def blobs(shape, seed=0):
    from scipy import ndimage

    field = ndimage.gaussian_filter(np.random.default_rng(seed).normal(size=shape), 4)
    return field / field.std()


@workload
def skimage_walker():
    """Random walker segmentation of 300 × 300 pixels into three classes, with the default of CG and Jacobi."""
    from skimage.segmentation import random_walker

    random = np.random.default_rng(1)
    classes = np.digitize(blobs((300, 300)), [-0.5, 0.5])
    image = classes + random.normal(0, 0.25, classes.shape)
    seeds = np.where(random.random(classes.shape) < 0.005, classes + 1, 0)
    return lambda: random_walker(image, seeds, return_full_prob=True)


def aquifer(size):
    import discretize

    mesh = discretize.TensorMesh([size] * 3)
    mesh.set_cell_gradient_BC("dirichlet")
    conductivity = sparse.diags(mesh.average_cell_to_face @ np.exp(1.5 * blobs((size,) * 3).ravel()))
    well = 1.0 * (np.linalg.norm(mesh.cell_centers - 0.5, axis=1) < 0.1)
    return mesh, conductivity, well


@workload
def discretize_groundwater():
    """Ten time steps of pumping from an aquifer of 30³ cells, by CG with Jacobi from the previous solution."""
    mesh, conductivity, well = aquifer(30)

    def run():
        A = (200 * sparse.identity(mesh.n_cells) - mesh.face_divergence @ conductivity @ mesh.cell_gradient).tocsr()
        jacobi = sparse.diags(1 / A.diagonal())

        head = np.zeros(mesh.n_cells)
        for _ in range(10):
            head, failed = linalg.cg(A, 200 * head - well, x0=head, rtol=1e-8, M=jacobi)
            assert not failed
        return head

    return run


@workload
def discretize_transport():
    """Five time steps of a plume in a drift on 30³ cells, by BiCGStab without a preconditioner."""
    mesh, conductivity, well = aquifer(30)

    def run():
        drift = sparse.diags(mesh.face_normals @ [1.0, 0.3, 0]) @ mesh.average_cell_to_face
        flux = drift - 0.03 * conductivity @ mesh.cell_gradient
        A = (20 * sparse.identity(mesh.n_cells) + mesh.face_divergence @ flux).tocsr()

        plume = well
        for _ in range(5):
            plume, failed = linalg.bicgstab(A, 20 * plume, x0=plume, rtol=1e-8)
            assert not failed
        return plume

    return run


@workload
def discretize_pollutant():
    """Steady concentrations from six sources in a wind on 160 × 160 cells, by GMRES with one `spilu`."""
    import discretize

    mesh = discretize.TensorMesh([160, 160])
    mesh.set_cell_gradient_BC("dirichlet")
    wind = np.sum(mesh.face_normals * np.c_[mesh.faces[:, 1], 0.3 * np.sin(6 * mesh.faces[:, 0])], axis=1)
    spots = np.random.default_rng(0).uniform(0.1, 0.9, (6, 2))
    sources = [1.0 * (np.linalg.norm(mesh.cell_centers - spot, axis=1) < 0.03) for spot in spots]

    def run():
        flux = sparse.diags(wind) @ mesh.average_cell_to_face - 0.02 * mesh.cell_gradient
        A = (mesh.face_divergence @ flux).tocsc()
        M = linalg.LinearOperator(A.shape, linalg.spilu(A).solve)
        results = [linalg.gmres(A, source, rtol=1e-8, M=M) for source in sources]
        assert not any(failed for _, failed in results)
        return [x for x, _ in results]

    return run


@workload
def river_routing():
    """200 steps of Muskingum routing through 20,000 reaches, with `spsolve_triangular`."""
    random = np.random.default_rng(0)
    n = 20_000
    downstream = np.minimum(np.arange(n - 1) + random.geometric(0.02, n - 1), n - 1)
    inflow = sparse.csr_array((np.ones(n - 1), (downstream, np.arange(n - 1))), (n, n))

    travel = random.uniform(0.8, 2, n)
    c1, c2, c3 = np.array([0.5 - 0.2 * travel, 0.5 + 0.2 * travel, 0.8 * travel - 0.5]) / (0.8 * travel + 0.5)
    A = sparse.csr_array(sparse.eye_array(n) - sparse.diags_array(c1) @ inflow)
    A.indices, A.indptr = sparse.safely_cast_index_arrays(A)  # SciPy 1.16 needs 32-bit indices.
    runoff = random.random(n)

    def run():
        flow = np.zeros(n)
        for step in range(200):
            lateral = (c1 + c2) * runoff * (1 + np.sin(step / 20))
            flow = linalg.spsolve_triangular(A, c2 * (inflow @ flow) + c3 * flow + lateral, lower=True)
        return flow

    return run
