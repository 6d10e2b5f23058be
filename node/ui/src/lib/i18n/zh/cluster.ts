import type en from '../en/cluster';

const texts: typeof en = {
  title: '集群',
  lead: (nodes, voters, spare) =>
    `共 ${nodes} 个节点，其中 ${voters} 个有投票权。` +
    (spare < 0
      ? '在线的投票节点不足。'
      : spare === 0
        ? '再有一个投票节点宕机，集群就会停止服务。'
        : `可以容忍 ${spare} 个投票节点宕机。`),
  members: '节点',
  up: '在线',
  down: '离线',
  leader: '主节点',
  learner: '学习者',
  draining: '排空中',
  address: 'MQTT',
  version: '版本',
  clients: '客户端',
  disk: '可用磁盘',
  budget: '磁盘配额',
  lag: '复制滞后',
  entries: (count) => `${count} 条日志`,
  upToDate: '已同步',
  heard: (ago) => `最后响应于 ${ago}前`,

  drain: '排空',
  drainTitle: (node) => `排空 ${node}`,
  drainText: (clients) =>
    `该节点将断开其客户端（当前 ${clients} 个）并拒绝新连接，之后即可停机。客户端会转到其他节点，会话保留。该节点仍是集群成员。`,
  rate: '每秒最多断开的客户端数',
  rateHint: '留空则使用节点的配置。',
  drained: (node) => `${node} 正在排空。`,

  undrain: '取消排空',
  undrained: (node) => `${node} 重新接受客户端。`,

  makeLeader: '设为主节点',
  leadTitle: (node) => `将 ${node} 设为主节点`,
  leadText: '切换期间客户端保持连接，请求会有短暂延迟。',
  leads: (node) => `${node} 已成为主节点。`,

  remove: '移除',
  removeTitle: (node) => `将 ${node} 移出集群`,
  removeUp: '该节点将断开其客户端，永久离开集群，其进程随之结束。若要恢复，必须清空数据目录后重新加入。',
  removeDown: '该节点已离线，将被永久移出集群。必须清空数据目录后才能重新加入。',
  removed: (node) => `${node} 已不再是集群成员。`,

  add: '添加节点',
  addTitle: '添加节点',
  addText: '在新机器上安装并启动 Rookery，然后生成允许它加入的令牌。',
  valid: '令牌有效期',
  hours: { 3600: '一小时', 86400: '一天', 604800: '一周' },
  makeToken: '生成令牌',
  typeThere: '在新机器上执行以下命令。持有令牌者即可加入集群，请像密码一样保管。',
  joins: '节点加入后会立即显示在这里。',

  alone: '该节点目前单独运行。只要还没有存储数据，它仍可加入其他集群。',
  noLeader: '没有主节点',
  noLeaderText: '多数投票节点不可用。客户端无法连接、订阅，也无法以 QoS 1 和 2 发布。',

  memoryByCategory: '内存分类',
  category: '类别',
  memoryCategories: {
    sessions: '会话和订阅',
    retained: '保留消息和延迟消息',
    connections: '连接',
    queues: '会话队列',
    outbound: '发送缓冲区',
    inbound: '接收缓冲区',
    replays: '回放',
    flows: '数据流缓冲区',
    unwritten: '待写入的记录',
    log: 'Raft 日志和节点间队列',
    store: '消息存储',
    logins: '登录缓存',
    api: 'API 响应',
  },
  unaccounted: '未统计',
  memoryLimit: '上限',
};
export default texts;
